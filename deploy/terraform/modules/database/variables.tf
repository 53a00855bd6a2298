variable "name" {
  description = "Name of the cluster; everything that is made has it, or begins with it."
  type        = string
  default     = "cockroach"

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "The name has 1-40 small letters, digits and hyphens, begins with a letter and ends with no hyphen."
  }
}

variable "namespace" {
  description = "Namespace, which is there already; the servers' too, since they mount the certificates."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.namespace))
    error_message = "The namespace is not one: 1-63 small letters, digits and hyphens."
  }
}

variable "image" {
  description = "Image of CockroachDB with its tag or digest. Warifu needs 25.2 or newer. Read the makers' page on upgrades before you change it: they go by one major version at a time."
  type        = string
  default     = "cockroachdb/cockroach:v25.2.19"

  validation {
    condition     = can(regex("[^/](:[A-Za-z0-9_][A-Za-z0-9_.-]*|@sha256:[0-9a-f]{64})$", var.image)) && !can(regex(":latest", var.image))
    error_message = "The image has no tag or digest, or a tag that moves: a database is upgraded on purpose."
  }
}

variable "nodes" {
  description = "Nodes, each on a Kubernetes node of its own. Three survive the loss of one."
  type        = number
  default     = 3

  validation {
    condition     = var.nodes >= 3 && var.nodes <= 99 && var.nodes == floor(var.nodes)
    error_message = "A cluster has 3-99 nodes: with fewer, what was acknowledged would be lost with one of them."
  }
}

variable "resources" {
  description = "CPU and memory of a node; the makers advise 4 vCPU or more, and 4 GiB for each vCPU."
  type = object({
    cpu    = string
    memory = string
  })
  default = { cpu = "4", memory = "16Gi" }
}

variable "storage" {
  description = "Volume of each node. class null: the cluster's default. A size that is changed later changes nothing: a volume is made larger by hand. It stays when the nodes are destroyed, but not when its namespace is."
  type = object({
    size  = optional(string, "100Gi")
    class = optional(string)
  })
  default = {}

  validation {
    condition     = can(regex("^[1-9][0-9]*(Gi|Ti)$", var.storage.size))
    error_message = "storage.size is like 100Gi or 2Ti."
  }
}

variable "locality" {
  description = "Where the nodes are, such as region=eu-west-1, by which the database places copies; null: it knows nothing of it."
  type        = string
  default     = null

  validation {
    condition     = var.locality == null ? true : can(regex("^[a-z-]+=[A-Za-z0-9_-]+(,[a-z-]+=[A-Za-z0-9_-]+)*$", var.locality))
    error_message = "A locality is like region=eu-west-1,zone=a, from the large to the small."
  }
}

variable "database" {
  description = "The database that is made for Warifu."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,62}$", var.database))
    error_message = "The database's name has small letters, digits and underscores, and begins with a letter."
  }
}

variable "user" {
  description = "The user that Warifu is there, who has the database, and a certificate in the place of a password."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z][a-z0-9_]{0,62}$", var.user)) && !contains(["root", "node", "admin", "public"], var.user)
    error_message = "The user's name has small letters, digits and underscores, begins with a letter, and is none of the database's own."
  }
}

variable "metrics_from" {
  description = "Namespaces whose pods may reach the database's console and metrics. Its SQL port is open to pods of its own namespace alone."
  type        = list(string)
  default     = ["monitoring"]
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
