"""Application configuration: documents that are stored as keys, and served over HTTP and to Spring programs."""
