# Configuration of the warifu systemd service. `warifu serve --help` lists every setting.
# Before the first start, create the platform admin key:
#
#   sudo -u warifu warifu keys bootstrap --data /var/lib/warifu --reason 'new installation'
#
# To use PostgreSQL instead of the embedded store, let `warifu init` replace this file:
#
#   sudo rm /etc/warifu/warifu.yaml
#   sudo warifu init --store 'postgres://warifu@db.example.com/warifu?sslmode=verify-full' --dir /etc/warifu --tenant shop
#   sudo chown warifu: /etc/warifu/warifu.yaml /etc/warifu/store.url /etc/warifu/page-token.key
listen: 127.0.0.1:8080
metrics_listen: 127.0.0.1:9090
data: /var/lib/warifu
