"""What the parts of a node measure, and how that becomes metrics."""
