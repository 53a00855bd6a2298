variable "name" {
  description = "Cluster name, used as the prefix of all resource names."
  type        = string
  default     = "cockroach"

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "name must be 1-40 lowercase letters, digits or hyphens. It must start with a letter and must not end with a hyphen."
  }
}

variable "namespace" {
  description = "Existing namespace. The Warifu servers must use the same one, because they mount its certificates."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.namespace))
    error_message = "namespace must be 1-63 lowercase letters, digits or hyphens, and must not start or end with a hyphen."
  }
}

variable "image" {
  description = "CockroachDB image with a tag or digest. If null, a new cluster gets 26.2.7 and an existing one keeps the image that it was created with. Read docs/runbooks/cockroach-upgrade.md before you change it."
  type        = string
  default     = null

  validation {
    condition     = var.image == null || can(regex("[^/](:[A-Za-z0-9_][A-Za-z0-9_.-]*|@sha256:[0-9a-f]{64})$", var.image)) && !can(regex(":latest", var.image))
    error_message = "image must have a fixed tag or a digest. A latest tag could upgrade the database unexpectedly."
  }
}

variable "cluster_version" {
  description = "Result of SHOW CLUSTER SETTING version, such as 25.4. The plan fails unless image is at most one upgrade ahead of it. If null, it is the version that the cluster was created with."
  type        = string
  default     = null

  validation {
    condition     = var.cluster_version == null || can(regex("^[0-9]{2}\\.[1-4]$", var.cluster_version))
    error_message = "cluster_version must look like 25.4. A longer result means that an upgrade is not finalized yet."
  }
}

variable "nodes" {
  description = "Number of database nodes, each on a separate Kubernetes node. Three survive the loss of one."
  type        = number
  default     = 3

  validation {
    condition     = var.nodes >= 3 && var.nodes <= 99 && var.nodes == floor(var.nodes)
    error_message = "nodes must be a whole number from 3 to 99. A smaller cluster cannot survive the loss of a node."
  }
}

variable "resources" {
  description = "CPU and memory per node. Cockroach Labs recommends at least 4 vCPUs, and 4 GiB per vCPU."
  type = object({
    cpu    = string
    memory = string
  })
  default = { cpu = "4", memory = "16Gi" }
}

variable "storage" {
  description = "Volume of each node. class defaults to the cluster's default storage class. Changing size does not resize an existing volume. The volume is deleted only with its namespace."
  type = object({
    size  = optional(string, "100Gi")
    class = optional(string)
  })
  default = {}

  validation {
    condition     = can(regex("^[1-9][0-9]*(Gi|Ti)$", var.storage.size))
    error_message = "storage.size must be a whole number of Gi or Ti, such as 100Gi."
  }
}

variable "locality" {
  description = "Location of the nodes, such as region=eu-west-1. CockroachDB uses it to place replicas."
  type        = string
  default     = null

  validation {
    condition     = var.locality == null ? true : can(regex("^[a-z-]+=[A-Za-z0-9_-]+(,[a-z-]+=[A-Za-z0-9_-]+)*$", var.locality))
    error_message = "locality must be key=value pairs from broadest to narrowest, such as region=eu-west-1,zone=a."
  }
}

variable "database" {
  description = "Name of the database to create for Warifu."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,62}$", var.database))
    error_message = "database must be 1-63 lowercase letters, digits or underscores, and must start with a letter."
  }
}

variable "user" {
  description = "SQL user to create for Warifu. It owns the database and authenticates with a client certificate."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,62}$", var.user)) && !contains(["root", "node", "admin", "public"], var.user)
    error_message = "user must be 1-63 lowercase letters, digits or underscores, and must start with a letter. It cannot be root, node, admin or public."
  }
}

variable "metrics_from" {
  description = "Namespaces whose pods may reach the database's console and metrics. Only pods in the database's namespace may reach the SQL port."
  type        = list(string)
  default     = ["monitoring"]
}

variable "labels" {
  description = "Additional labels for all resources."
  type        = map(string)
  default     = {}

  validation {
    condition     = alltrue([for key in keys(var.labels) : !startswith(key, "app.kubernetes.io/")])
    error_message = "Label keys must not start with app.kubernetes.io/, because the module uses those in selectors."
  }
}

variable "license_key" {
  description = "CockroachDB licence key. Without one the cluster is throttled after 7 days. It is stored in a Secret and in the Terraform state. null leaves the cluster's licence unchanged."
  type        = string
  default     = null
  sensitive   = true

  validation {
    condition     = var.license_key == null || can(regex("^\\s*crl-[A-Za-z0-9+/=_-]+\\s*$", var.license_key))
    error_message = "A licence key starts with crl- and contains only letters, digits and +/=_-."
  }
}

variable "node_selector" {
  description = "Node labels that all pods require, including the init Job."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "tolerations" {
  description = "Tolerations of all pods, including the init Job."
  type = list(object({
    key                = optional(string)
    operator           = optional(string, "Equal")
    value              = optional(string)
    effect             = optional(string)
    toleration_seconds = optional(number)
  }))
  default  = []
  nullable = false
}
