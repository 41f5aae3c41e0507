"""The bridge: mirrors instances between Coordinator and a Consul or Eureka, both ways, during a migration."""
