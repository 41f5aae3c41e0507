"""Formats sizes in messages for people. Programs get exact numbers, in JSON and in the details of errors."""

_UNITS = ("KiB", "MiB", "GiB", "TiB")


def size_text(size_bytes: int) -> str:
    """Returns a size such as `512 bytes`, `1.5 MiB` or `2 GiB`."""
    if size_bytes < 1024:
        return f"{size_bytes} byte{'s' * (size_bytes != 1)}"
    value, unit = size_bytes / 1024, 0
    while round(value, 1) >= 1024 and unit < len(_UNITS) - 1:
        value, unit = value / 1024, unit + 1
    return f"{value:.1f}".removesuffix(".0") + f" {_UNITS[unit]}"


def over_limit(size_bytes: int, size_bytes_max: int) -> str:
    """Returns a text like `1.5 MiB, the limit is 1 MiB`. It gives the excess if both sizes round to the same text."""
    size, limit = size_text(size_bytes), size_text(size_bytes_max)
    if size == limit:
        size = f"{size_text(size_bytes - size_bytes_max)} too much"
    return f"{size}, the limit is {limit}"
