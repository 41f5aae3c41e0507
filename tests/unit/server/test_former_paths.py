"""A gateway plug-in that was written for an earlier release can still import the gateway interface."""

import subprocess
import sys


def test_the_interface_keeps_its_former_path():
    program = "from coordinator.gateways.interface import Gateway; print(Gateway.__module__)"
    printed = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert printed == "coordinator.plugins.interface\n"
