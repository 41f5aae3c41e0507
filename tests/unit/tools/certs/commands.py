"""Runs `coordinator certs`, and reads its files."""

from click.testing import CliRunner
from cryptography import x509

from coordinator.cli import main


def certs(*arguments, exit_code=0):
    """Runs the command, and returns its output."""
    done = CliRunner().invoke(main, ["certs", *map(str, arguments)])
    assert done.exit_code == exit_code, done.output
    return done.output


def read(file):
    return x509.load_pem_x509_certificate(file.read_bytes())
