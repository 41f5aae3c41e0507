"""The code that the server, the client library and `coordctl` share. It is not a public interface.

From the client library, this package imports only `coordinator_client.errors` and the messages in
`coordinator_client.pb`.
"""
