"""The two gRPC servers: the built-in server (`front/`), and the alternative on grpcio. See DESIGN.md."""
