"""The keys below /services/: their rules, how to read them, and what an instance keeps when it registers again."""
