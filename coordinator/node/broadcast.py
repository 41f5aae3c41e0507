"""Sends a message to all other members."""

from coordinator.consensus.interface import Consensus
from coordinator.node.messages import Message, encode_message


def send_to_others(consensus: Consensus, own_id: int, message: Message) -> None:
    """Sends a message to every member except `own_id`. A member that is not connected does not get it."""
    payload = encode_message(message)
    for peer in consensus.members:
        if peer.id != own_id:
            consensus.send(peer.id, payload)
