locals {
  user = 1000

  join  = join(",", [for i in range(3) : "${var.name}-${i}.${local.node_host}:${local.sql_port}"])
  certs = "/cockroach/certs"

  # Keys that others can read are refused, and volumes of secrets belong to root: they
  # are copied into memory. It may run again.
  copy_certs = "cp -f /secret/* ${local.certs}/ && chmod 0400 ${local.certs}/*.key"
}

resource "kubernetes_stateful_set_v1" "nodes" {
  # No node is ready before the init Job has made a cluster of them.
  wait_for_rollout = false

  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = merge(local.labels, { "app.kubernetes.io/component" = "database" })
  }
  spec {
    replicas              = var.nodes
    service_name          = kubernetes_service_v1.nodes.metadata[0].name
    pod_management_policy = "Parallel" # they wait for each other

    selector {
      match_labels = local.nodes
    }
    # One at a time, each waited for until it is ready.
    update_strategy {
      type = "RollingUpdate"
    }
    persistent_volume_claim_retention_policy {
      when_deleted = "Retain"
      when_scaled  = "Retain"
    }
    volume_claim_template {
      metadata {
        name   = "data"
        labels = local.selector
      }
      spec {
        access_modes       = ["ReadWriteOnce"]
        storage_class_name = var.storage.class
        resources {
          requests = { storage = var.storage.size }
        }
      }
    }
    template {
      metadata {
        labels = merge(local.labels, local.nodes)
        # A node copies its certificates when it starts, so new ones replace it.
        annotations = { "warifu/certificates" = sha256(tls_locally_signed_cert.this["node"].cert_pem) }
      }
      spec {
        service_account_name             = kubernetes_service_account_v1.nodes.metadata[0].name
        automount_service_account_token  = false
        enable_service_links             = false
        node_selector                    = var.node_selector
        termination_grace_period_seconds = 600 # a drain waits up to 7m for connections: init.tf

        security_context {
          run_as_non_root        = true
          run_as_user            = local.user
          run_as_group           = local.user
          fs_group               = local.user
          fs_group_change_policy = "OnRootMismatch"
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
        # Two nodes on one machine would be lost together.
        affinity {
          pod_anti_affinity {
            required_during_scheduling_ignored_during_execution {
              topology_key = "kubernetes.io/hostname"
              label_selector {
                match_labels = local.nodes
              }
            }
          }
        }
        topology_spread_constraint {
          max_skew           = 1
          topology_key       = "topology.kubernetes.io/zone"
          when_unsatisfiable = "ScheduleAnyway"
          label_selector {
            match_labels = local.nodes
          }
        }
        init_container {
          name    = "certs"
          image   = local.image
          command = ["/bin/bash", "-ec", local.copy_certs]

          resources {
            requests = { cpu = "10m", memory = "32Mi" }
            limits   = { memory = "64Mi" }
          }
          security_context {
            run_as_non_root            = true # left out, the provider says false, which goes before the pod's
            allow_privilege_escalation = false
            read_only_root_filesystem  = true
            capabilities {
              drop = ["ALL"]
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
        }
        container {
          name    = "cockroach"
          image   = local.image
          command = ["/cockroach/cockroach"]
          args = concat([
            "start", "--logtostderr=INFO", "--certs-dir=${local.certs}", "--store=/cockroach/cockroach-data",
            "--advertise-addr=$(POD_NAME).${local.node_host}", "--http-addr=0.0.0.0:${local.http_port}", "--join=${local.join}",
            "--cache=.25", "--max-sql-memory=.25",
          ], var.locality == null ? [] : ["--locality=${var.locality}"])

          env {
            name = "POD_NAME"
            value_from {
              field_ref {
                field_path = "metadata.name"
              }
            }
          }
          env {
            name = "GOMAXPROCS"
            value_from {
              resource_field_ref {
                resource = "requests.cpu"
                divisor  = "1"
              }
            }
          }
          port {
            name           = "sql"
            container_port = local.sql_port
          }
          port {
            name           = "http"
            container_port = local.http_port
          }
          resources {
            requests = { cpu = var.resources.cpu, memory = var.resources.memory }
            limits   = { memory = var.resources.memory }
          }
          security_context {
            run_as_non_root            = true # left out, the provider says false, which goes before the pod's
            allow_privilege_escalation = false
            read_only_root_filesystem  = true
            capabilities {
              drop = ["ALL"]
            }
          }
          # No probe may restart a node. Health checks time out under load, and a restart
          # moves that load to the other nodes (cockroachdb/cockroach#44832).
          readiness_probe {
            period_seconds    = 5
            timeout_seconds   = 3
            failure_threshold = 2
            http_get {
              path   = "/health?ready=1"
              port   = "http"
              scheme = "HTTPS"
            }
          }
          volume_mount {
            name       = "data"
            mount_path = "/cockroach/cockroach-data"
          }
          volume_mount {
            name       = "certs"
            mount_path = local.certs
            read_only  = true
          }
          volume_mount {
            name       = "tmp"
            mount_path = "/tmp"
          }
        }
        volume {
          name = "secret"
          secret {
            secret_name  = kubernetes_secret_v1.node.metadata[0].name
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
            size_limit = "1Gi"
          }
        }
      }
    }
  }

  # A volume cannot be changed through it: a plan of another size would replace the set.
  lifecycle {
    ignore_changes = [spec[0].volume_claim_template]

    precondition {
      condition     = local.can_upgrade
      error_message = "The cluster cannot change to this image in one step. Upgrade through each Regular release, and set cluster_version to the result of SHOW CLUSTER SETTING version. See docs/runbooks/cockroach-upgrade.md."
    }
  }

  depends_on = [kubernetes_network_policy_v1.nodes]
}
