"""A definition records whether its id was generated, which affects the keys that ConsistentHash gives the instance."""

import json

from coordinator_client import aio


async def test_readers_learn_whether_an_id_was_generated(client: aio.Client) -> None:
    async with (
        client.register("cache", "127.0.0.1", 1) as generated,
        client.register("cache", "127.0.0.1", 2, id="cache-0123456789ab"),
    ):
        assert [each.generated_id for each in await client.instances("cache")] == [True, False]
        async with client.register("cache", "127.0.0.1", 1, id=generated.instance.id, tags=["new"]):
            updated, _ = await client.instances("cache")
            assert updated.tags == ("new",) and updated.generated_id


async def test_an_invalid_mark_is_ignored(client: aio.Client) -> None:
    definition = {"address": "127.0.0.1", "port": 1, "generated_id": "yes"}
    await client.put("/services/cache/instances/a", json.dumps(definition))
    assert [each.generated_id for each in await client.instances("cache")] == [False]
