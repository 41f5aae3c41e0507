"""Keys with all their metadata, in the form in which the server and `coordctl` copy, export and import them."""
