"""Alarms that operators raise and clear, as in etcd. While an alarm is raised, members refuse some or all writes."""

from coordinator.errors import RequestError, Status
from coordinator.node.interface import Alarm, AlarmKind
from coordinator.state.machine import StateMachine


class RaisedAlarms:
    """The alarms in the state: they are the same on all members, and survive restarts."""

    def __init__(self, state: StateMachine) -> None:
        self._state = state

    def alarms(self) -> list[Alarm]:
        """Returns the alarms that were not cleared yet."""
        return [
            Alarm(
                AlarmKind.RAISED_CORRUPT if alarm.corrupt else AlarmKind.RAISED_NO_SPACE,
                alarm.member,
                f"an operator raised {'CORRUPT' if alarm.corrupt else 'NOSPACE'} for member "
                f"{alarm.member:x}: clear it with `etcdctl alarm disarm`",
            )
            for alarm in self._state.alarms
        ]

    def refuses_growth(self) -> str:
        """Returns the reason why nothing can be added to the state now; empty if there is none."""
        if not self._state.alarms:
            return ""
        return "; ".join(
            alarm.message for alarm in self.alarms() if alarm.kind is AlarmKind.RAISED_NO_SPACE
        )

    def require_intact(self) -> None:
        """Raises RequestError while the alarm CORRUPT is raised."""
        if any(alarm.corrupt for alarm in self._state.alarms):
            text = "an operator raised the alarm CORRUPT: clear it with `etcdctl alarm disarm`"
            raise RequestError(Status.DATA_LOSS, "CORRUPT", text, {"applied": "no"})
