"""What the library needs of its process: a clock, and working after a fork and with gevent."""
