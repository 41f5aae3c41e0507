# A patch for the nodes' StatefulSet: its pods keep their volumes and settings, but run no node. See
# "Restore a backup" in docs/operate/kubernetes.md.
spec:
  template:
    spec:
      containers:
        - name: coordinator
          command: [sh, -c]
          args: ["trap exit TERM; sleep infinity & wait"]
          startupProbe: null
          livenessProbe: null
