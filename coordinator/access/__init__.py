"""Authentication and authorization: finds the user of each call, and checks that user's rights."""
