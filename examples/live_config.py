"""Follows the configuration of a program. A change that the program can't use is kept out of it.

    python examples/live_config.py

It prints

    port 8080, 4 workers
    port 8080, 8 workers
    refused: /config/shop/prod.yaml, /config/shop/default.yaml: workers must be positive
    port 8080, 8 workers
"""

import asyncio
import dataclasses
import os

from coordinator_client import CoordinatorError, InvalidConfig, aio

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")
KEY = "/config/shop/prod.yaml"


@dataclasses.dataclass
class Settings:
    port: int
    workers: int = 4

    def __post_init__(self) -> None:
        if self.workers < 1:
            raise ValueError("workers must be positive")


async def main() -> None:
    news: asyncio.Queue[Settings | CoordinatorError] = asyncio.Queue()
    async with aio.connect(ENDPOINTS) as client:
        await client.put("/config/shop/default.yaml", "port: 8080")
        async with client.config(
            "shop",
            profile="prod",
            into=Settings,
            on_change=news.put_nowait,
            on_error=news.put_nowait,
        ) as config:
            print(f"port {config.current.port}, {config.current.workers} workers")
            # In practice, somebody else changes the configuration.
            for text in ("workers: 8", "workers: 0"):
                await client.put(KEY, text)
                if isinstance(found := await news.get(), InvalidConfig):
                    print("refused:", str(found).partition("Settings: ")[2])
                print(f"port {config.current.port}, {config.current.workers} workers")


if __name__ == "__main__":
    asyncio.run(main())
