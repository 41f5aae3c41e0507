"""Turns a new feature on for more and more users, and off again at once, while the program runs.

    python examples/feature_flag.py

It prints

    everybody has the old checkout
    ... of 1000 users have the new checkout
    ... of 1000 users have the new checkout
    none of those who had it has lost it
    everybody has the old checkout
"""

import os

import coordinator_client

ENDPOINTS = os.environ.get("COORDINATOR_ENDPOINTS", "127.0.0.1:2379")
USERS = [f"user-{number}" for number in range(1000)]


def main() -> None:
    with coordinator_client.connect(ENDPOINTS) as client:
        client.delete("/flags/example-checkout")  # An earlier run has left it switched off.
        with client.flags() as flags:
            changes = flags.changes()

            def show() -> set[str]:
                """Waits for the change of the flag, and returns the users who have the new checkout then."""
                changes.next(timeout_s=5)
                # In a web application, this is where a request is handled.
                having = {user for user in USERS if flags.get("example-checkout", False, user)}
                if having:
                    print(len(having), "of 1000 users have the new checkout")
                else:
                    print("everybody has the old checkout")
                return having

            def roll_out(percent: int) -> set[str]:
                definition = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
                rollout = {"variant": "on", "percent": percent}
                client.put_flag("example-checkout", definition | {"rollout": rollout})
                return show()

            roll_out(0)
            if roll_out(10) <= roll_out(50):
                print("none of those who had it has lost it")
            client.switch_flag("example-checkout", on=False)
            show()


if __name__ == "__main__":
    main()
