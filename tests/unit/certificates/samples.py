"""A CA with a user's certificate and a revocation list."""

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.company import Issued

ROOT = Issued("Root CA")
OURS, OTHER = Issued("Our CA", ROOT), Issued("Other CA", ROOT)
NODE, ANN = Issued("n1", OURS), Issued("ann", OURS, serial=0xA1B2)
LIST = OURS.revokes(ANN)
LIST_IN_DER = x509.load_pem_x509_crl(LIST).public_bytes(Encoding.DER)
