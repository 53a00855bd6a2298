variable "name" {
  description = "Name of the installation; everything that is made has it, or begins with it."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "The name has 1-40 small letters, digits and hyphens, begins with a letter and ends with no hyphen."
  }
}

variable "namespace" {
  description = "Namespace, which is there already."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.namespace))
    error_message = "The namespace is not one: 1-63 small letters, digits and hyphens."
  }
}

variable "image" {
  description = "Image of Warifu with its tag or digest. Another one is an upgrade: the schema is migrated before servers are replaced."
  type        = string

  validation {
    condition     = can(regex("[^/](:[A-Za-z0-9_][A-Za-z0-9_.-]*|@sha256:[0-9a-f]{64})$", var.image)) && !endswith(var.image, ":latest")
    error_message = "The image has no tag or digest, or the tag latest: what runs would depend on when a pod was started."
  }
}

variable "image_pull_secrets" {
  description = "Names of secrets that the image is pulled with."
  type        = list(string)
  default     = []
}

variable "store" {
  description = "embedded: one server with its own disk; postgres or cockroach: servers that share a database."
  type        = string

  validation {
    condition     = contains(["embedded", "postgres", "cockroach"], var.store)
    error_message = "The store is embedded, postgres or cockroach."
  }
}

variable "store_url_secret" {
  description = "Secret, and its key, with the URL of the database (postgres://… or cockroach://…). It is mounted as a file and is in no argument and no variable. Needed unless the store is embedded."
  type = object({
    name = string
    key  = optional(string, "url")
  })
  default = null

  validation {
    condition     = (var.store == "embedded") == (var.store_url_secret == null)
    error_message = "A database needs store_url_secret, and the embedded store takes none."
  }
}

variable "store_certs_secret" {
  description = "Secret with certificates for the way to the database, mounted at /run/warifu/store-certs: name them in the URL (sslrootcert, sslcert, sslkey)."
  type        = string
  default     = null

  validation {
    condition     = var.store != "embedded" || var.store_certs_secret == null
    error_message = "The embedded store has no way to a database, and so no store_certs_secret."
  }
}

variable "replicas" {
  description = "Servers. null: as the capacity plan says, else 2 (1 where the store is embedded)."
  type        = number
  default     = null

  validation {
    condition     = var.replicas == null ? true : (var.store == "embedded" ? var.replicas == 1 : var.replicas >= 2 && var.replicas == floor(var.replicas))
    error_message = "An embedded store has exactly 1 server; a database has 2 or more, so that one may be replaced while another answers."
  }
}

variable "autoscaling" {
  description = "Databases only: servers are added up to max while their CPU is busier than cpu_percent of what they request. null: the number is fixed. min is the number of replicas. Each server has its own connections, as many as without it: the database has to take max times (store_conns + store_sweep_conns + 1)."
  type = object({
    max         = number
    cpu_percent = optional(number, 60)
  })
  default = null

  validation {
    condition     = var.autoscaling == null || var.store != "embedded"
    error_message = "An embedded store has one server and is not scaled: give it more CPU, or take a database."
  }
  validation {
    condition     = var.autoscaling == null ? true : var.autoscaling.max >= 2 && var.autoscaling.cpu_percent >= 10 && var.autoscaling.cpu_percent <= 95
    error_message = "autoscaling.max is 2 or more, and cpu_percent is within 10-95."
  }
}

variable "capacity_plan" {
  description = "What `warifu plan capacity -o json` said, decoded: jsondecode(file(\"plan.json\")). Replicas, CPU, memory, filter, connections and disk come from it, where no variable says otherwise."
  type        = any
  default     = null

  validation {
    condition = var.capacity_plan == null ? true : alltrue([
      for name in ["replicas", "vcpus_per_replica", "memory_bytes_per_replica", "filter_bytes_per_replica", "disk_bytes", "connections"] :
      try(tonumber(var.capacity_plan[name]) >= 0, false)
    ])
    error_message = "The capacity plan lacks a figure: give it the whole output of `warifu plan capacity -o json`, decoded."
  }
  validation {
    condition     = var.capacity_plan == null ? true : try(var.capacity_plan.demand.store, "") == { embedded = "embedded", postgres = "postgresql", cockroach = "cockroachdb" }[var.store]
    error_message = "The capacity plan is for another store: plan again with --store."
  }
}

variable "resources" {
  description = "CPU and memory of a server, in the place of the plan's, in Kubernetes' units. There is no limit of CPU: a server that is throttled lets leases run out."
  type = object({
    cpu    = string
    memory = string
  })
  default = null
}

variable "storage" {
  description = "Embedded store: the volume that it is kept on. size null: 1.5 times the plan's disk, else 20Gi. class null: the cluster's default. A size that is changed later changes nothing: a volume is made larger by hand. It is kept when the servers are destroyed, but not when its namespace is."
  type = object({
    size  = optional(string)
    class = optional(string)
  })
  default = {}
}

variable "settings" {
  description = "Further settings of the server by their names (`warifu config print` lists them), such as log_level. Secrets and what this module sets itself are refused."
  type        = map(string)
  default     = {}

  validation {
    condition = length(setintersection(keys(var.settings), [
      "listen", "metrics_listen", "insecure_listen", "data", "store", "store_file", "journal",
      "drain_delay", "shutdown_timeout", "tls_cert_file", "tls_key_file", "tls_client_ca_file", "page_token_key_file",
      "log_hash_key_file", "seal_key_files", "webhook_secret_file", "oidc_client_secret_file", "tenants",
    ])) == 0
    error_message = "One of these settings is the module's own, has a variable, or is a secret: see the README's list. With tls_client_ca_file the kubelet could not probe; tenants are declared with `warifu apply`."
  }
  validation {
    condition     = alltrue([for name in keys(var.settings) : can(regex("^[a-z][a-z0-9_]*$", name))])
    error_message = "Settings have names as in the configuration file: log_level, and not WARIFU_LOG_LEVEL or --log-level."
  }
}

variable "secret_files" {
  description = "Settings that name a file with a secret, and the secret that has it: webhook_secret_file, oidc_client_secret_file."
  type = map(object({
    secret = string
    key    = string
  }))
  default = {}

  validation {
    condition     = length(setsubtract(keys(var.secret_files), ["webhook_secret_file", "oidc_client_secret_file"])) == 0
    error_message = "secret_files takes webhook_secret_file and oidc_client_secret_file."
  }
}

variable "keys_secret" {
  description = "Secret with the keys page-token and log-hash, 16 bytes or more each, which all servers share. null: one is made, and the state of Terraform holds it."
  type        = string
  default     = null
}

variable "seal_keys" {
  description = "Secret with the keys that results are sealed with, and their names in it, which are the keys' IDs, the one for new results first. null: results are not sealed."
  type = object({
    secret = string
    ids    = list(string)
  })
  default = null

  validation {
    condition     = var.seal_keys == null ? true : length(var.seal_keys.ids) > 0
    error_message = "seal_keys.ids names at least one key."
  }
}

variable "tls" {
  description = "generated: a certificate of an authority that is made with it; both private keys are in Terraform's state. secret: the kubernetes.io/tls secret tls_secret, which may be renewed under way. off: something beside the server ends TLS, and the pod network is trusted."
  type        = string
  default     = "generated"

  validation {
    condition     = contains(["generated", "secret", "off"], var.tls)
    error_message = "tls is generated, secret or off."
  }
}

variable "tls_secret" {
  description = "The secret where tls is secret."
  type        = string
  default     = null

  validation {
    condition     = (var.tls == "secret") == (var.tls_secret != null)
    error_message = "tls_secret is needed where tls is secret, and only there."
  }
}

variable "tls_names" {
  description = "Further DNS names of the generated certificate; the service's are in it."
  type        = list(string)
  default     = []
}

variable "drain_delay_seconds" {
  description = "After SIGTERM: how long a server serves on while /readyz says no, so that whatever is in front looks away. Longer than the readiness probe takes to notice, which is 5 s."
  type        = number
  default     = 10

  validation {
    condition     = var.drain_delay_seconds >= 6 && var.drain_delay_seconds <= 300
    error_message = "drain_delay_seconds is within 6-300: the readiness probe needs 5 s to notice."
  }
}

variable "shutdown_timeout_seconds" {
  description = "After the drain delay: how long requests under way may take."
  type        = number
  default     = 20

  validation {
    condition     = var.shutdown_timeout_seconds >= 5 && var.shutdown_timeout_seconds <= 600
    error_message = "shutdown_timeout_seconds is within 5-600."
  }
}

variable "migrate_timeout_seconds" {
  description = "How long the migration may take before the rollout is given up. It may be run again."
  type        = number
  default     = 900

  validation {
    condition     = var.migrate_timeout_seconds >= 60
    error_message = "migrate_timeout_seconds is 60 or more."
  }
}

variable "topology_key" {
  description = "Label of nodes over whose values servers are spread, beside the nodes themselves."
  type        = string
  default     = "topology.kubernetes.io/zone"
}

variable "ingress" {
  description = "An Ingress for the API and, where the setting console is \"true\", the console. Where the server has TLS, tell your controller by its annotation that the backend does. null: none."
  type = object({
    host        = string
    class_name  = string
    tls_secret  = string
    annotations = optional(map(string), {})
  })
  default = null
}

variable "network_policy" {
  description = "Who may connect: pods of the namespaces in api_from ([]: from everywhere) to the API, those of metrics_from to the metrics. null: no policy, and metrics are open to the whole pod network."
  type = object({
    api_from     = optional(list(string), [])
    metrics_from = optional(list(string), ["monitoring"])
  })
  default = {}
}

variable "service_monitor" {
  description = "A ServiceMonitor for the Prometheus operator, whose resource definitions have to be in the cluster before the plan."
  type        = bool
  default     = false
}

variable "labels" {
  description = "Further labels of everything."
  type        = map(string)
  default     = {}

  validation {
    condition     = alltrue([for key in keys(var.labels) : !startswith(key, "app.kubernetes.io/")])
    error_message = "Labels of app.kubernetes.io/ are the module's: selectors rest on them."
  }
}
