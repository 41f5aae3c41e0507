"""The names of the users of single sign-on, such as `sso~alice~3f9a1c2b04de` and `job~deploy~77b0e1d94a2c`."""

import re

PERSON, JOB = "sso", "job"
TAG_LENGTH = 12
"""The number of hexadecimal digits at the end of a name. They stand for the issuer and its subject."""

_NAME = re.compile(rf"({PERSON}|{JOB})~[^~]+~[0-9a-f]{{{TAG_LENGTH}}}")


def is_signed_on(user: str) -> bool:
    """Returns whether a name is reserved for a person or a job of an OpenID Connect provider."""
    return _NAME.fullmatch(user) is not None
