# This patch pauses the plain manifests; the chart has the value `paused` instead. The pods keep their volumes and
# settings, but run no node. See "Plain manifests" in docs/operate/kubernetes.md.
spec:
  template:
    spec:
      containers:
        - name: coordinator
          # The manifests have no `command`, so the pods stay paused if somebody applies them meanwhile.
          command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
          readinessProbe: null
          startupProbe: null
          livenessProbe: null
