"""The gateway that serves Eureka's REST API from the service catalog."""
