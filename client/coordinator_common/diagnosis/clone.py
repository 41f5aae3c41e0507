"""What `restore`, the log and `coordctl doctor` say about a clone."""

HELD = "is a clone, so it runs no webhooks, Spring refreshes, health checks or scheduled backups"
RELEASE = (
    "To start them, remove the original's webhooks and instances, make sure that `backup_dir` is not shared with the "
    "original, and then run `coordctl del /system/clone`."
)
