# Configuration of the warifu systemd service. `warifu serve --help` lists every setting.
# Before the first start, create the platform admin key:
#
#   sudo -u warifu warifu keys bootstrap --data /var/lib/warifu --reason 'new installation'
listen: 127.0.0.1:8080
metrics_listen: 127.0.0.1:9090
data: /var/lib/warifu
