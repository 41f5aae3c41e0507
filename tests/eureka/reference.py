"""A real Eureka server, from Maven Central."""

from pathlib import Path

from tests.clients.packages import java

SOURCE = Path(__file__).parent / "server" / "EurekaServer.java"
NO_DNS = "-Djdk.net.hosts.file=/etc/hosts"
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", NO_DNS)
"""Options for the Java programs of tests."""


def server_command(port: int, *java_options: str) -> list[str]:
    """Returns the command of a server without peers. Skips the test if it can't be installed."""
    program, *arguments = java(SOURCE, "eureka-server")
    return [
        *(program, *java_options, *arguments),
        "--server.address=127.0.0.1",
        f"--server.port={port}",
        "--logging.level.root=ERROR",
        "--spring.cloud.inetutils.ignored-interfaces=.*",
        "--eureka.instance.hostname=localhost",
        f"--eureka.client.service-url.defaultZone=http://localhost:{port}/eureka/",
        "--eureka.client.register-with-eureka=false",
        "--eureka.client.fetch-registry=false",
    ]
