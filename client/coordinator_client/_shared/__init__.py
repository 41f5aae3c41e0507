"""The code that the server imports, too. With `pb` and `errors`, it is all that it may import of this library."""
