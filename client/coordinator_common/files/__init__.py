"""Files that users hand over, and files that are written for them."""
