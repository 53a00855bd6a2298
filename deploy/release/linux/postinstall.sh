#!/bin/sh
# Creates the service user and data directory. It does not start the service, because a
# new store has no API key yet, and it does not restart a running one.
set -e
if command -v systemd-sysusers >/dev/null 2>&1; then
  systemd-sysusers warifu.conf
elif ! getent passwd warifu >/dev/null; then
  echo "warifu: systemd-sysusers not found; create a 'warifu' user to run the service" >&2
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
# 'warifu keys bootstrap' needs the data directory before the first start.
if getent passwd warifu >/dev/null; then
  install -d -o warifu -g warifu -m 0700 /var/lib/warifu
fi
