"""The code that writes the keys of the catalog: it registers, changes, keeps and removes instances."""
