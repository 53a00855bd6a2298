locals {
  # Makes a cluster of the nodes, once, and Warifu's database and user in it. Each
  # statement may run again, and each is sent alone: statements that are sent together are
  # one transaction, and settings of the cluster are refused in one with others.
  init_sql = join(" ", [for statement in [
    "CREATE DATABASE IF NOT EXISTS ${var.database}",
    "CREATE USER IF NOT EXISTS ${var.user}",
    "ALTER DATABASE ${var.database} OWNER TO ${var.user}",
    # A drain that is kind to connections, as docs/runbooks/cockroach-upgrade.md has it.
    "SET CLUSTER SETTING server.shutdown.initial_wait = '8s'",
    "SET CLUSTER SETTING server.shutdown.connections.timeout = '7m'",
  ] : "--execute=\"${statement}\""])
  init_script = <<-EOT
    ${local.copy_certs}
    host=${var.name}-0.${local.node_host}:${local.sql_port}
    if ! said=$(/cockroach/cockroach init --certs-dir=${local.certs} --host="$host" 2>&1); then
      case "$said" in
        *"already been initialized"*) ;;
        *) echo "$said" >&2; exit 1 ;;
      esac
    fi
    if [ -n "$LICENSE_KEY" ]; then
      echo "SET CLUSTER SETTING enterprise.license = '$LICENSE_KEY';" | /cockroach/cockroach sql --certs-dir=${local.certs} --host="$host"
    else
      echo "warning: license_key is not set. CockroachDB throttles an unlicensed cluster after 7 days." >&2
    fi
    exec /cockroach/cockroach sql --certs-dir=${local.certs} --host="$host" ${local.init_sql}
  EOT
}

resource "kubernetes_job_v1" "init" {
  wait_for_completion = true

  metadata {
    name      = "${var.name}-init-${substr(sha256(jsonencode([local.image, local.init_script, local.license_hash, var.node_selector, var.tolerations])), 0, 10)}"
    namespace = var.namespace
    labels    = merge(local.labels, { "app.kubernetes.io/component" = "init" })
  }
  spec {
    backoff_limit           = 30 # until the nodes can be reached
    active_deadline_seconds = 1200

    template {
      metadata {
        labels = merge(local.labels, local.init)
      }
      spec {
        restart_policy                  = "OnFailure"
        service_account_name            = kubernetes_service_account_v1.nodes.metadata[0].name
        automount_service_account_token = false
        enable_service_links            = false
        node_selector                   = var.node_selector

        security_context {
          run_as_non_root = true
          run_as_user     = local.user
          run_as_group    = local.user
          fs_group        = local.user
          seccomp_profile {
            type = "RuntimeDefault"
          }
        }
        dynamic "toleration" {
          for_each = var.tolerations
          content {
            key                = toleration.value.key
            operator           = toleration.value.operator
            value              = toleration.value.value
            effect             = toleration.value.effect
            toleration_seconds = toleration.value.toleration_seconds
          }
        }
        container {
          name    = "init"
          image   = local.image
          command = ["/bin/bash", "-ec", local.init_script]

          resources {
            requests = { cpu = "100m", memory = "128Mi" }
            limits   = { memory = "512Mi" }
          }
          security_context {
            run_as_non_root            = true # left out, the provider says false, which goes before the pod's
            allow_privilege_escalation = false
            read_only_root_filesystem  = true
            capabilities {
              drop = ["ALL"]
            }
          }
          # It keeps a history and settings where its home is.
          env {
            name  = "HOME"
            value = "/tmp"
          }
          dynamic "env" {
            for_each = local.licensed ? [1] : []
            content {
              name = "LICENSE_KEY"
              value_from {
                secret_key_ref {
                  name = kubernetes_secret_v1.license[0].metadata[0].name
                  key  = "key"
                }
              }
            }
          }
          volume_mount {
            name       = "secret"
            mount_path = "/secret"
            read_only  = true
          }
          volume_mount {
            name       = "certs"
            mount_path = local.certs
          }
          volume_mount {
            name       = "tmp"
            mount_path = "/tmp"
          }
        }
        volume {
          name = "secret"
          secret {
            secret_name  = kubernetes_secret_v1.root.metadata[0].name
            default_mode = "0440"
          }
        }
        volume {
          name = "certs"
          empty_dir {
            medium     = "Memory"
            size_limit = "1Mi"
          }
        }
        volume {
          name = "tmp"
          empty_dir {
            size_limit = "64Mi"
          }
        }
      }
    }
  }
  timeouts {
    create = "25m"
    update = "25m"
  }

  depends_on = [kubernetes_stateful_set_v1.nodes, kubernetes_service_v1.public]
}
