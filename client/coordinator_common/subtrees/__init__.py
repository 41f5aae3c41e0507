"""Keys with all that belongs to them, as server and `coordctl` copy, export and import them."""
