"""Adapts the library to the process that it runs in: clocks, forks, signals, finalizers, uWSGI and gevent."""
