variable "name" {
  description = "Prefix of all resource names."
  type        = string
  default     = "warifu"

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$", var.name))
    error_message = "name must be 1-40 lowercase letters, digits or hyphens. It must start with a letter and must not end with a hyphen."
  }
}

variable "namespace" {
  description = "Existing namespace of Grafana and Prometheus."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", var.namespace))
    error_message = "namespace must be 1-63 lowercase letters, digits or hyphens, and must not start or end with a hyphen."
  }
}

variable "dashboard_labels" {
  description = "Labels that Grafana's sidecar uses to find dashboards."
  type        = map(string)
  default     = { grafana_dashboard = "1" }

  validation {
    condition     = length(var.dashboard_labels) > 0
    error_message = "dashboard_labels needs at least one label, or Grafana's sidecar cannot find the dashboard."
  }
}

variable "dashboard_annotations" {
  description = "Annotations for the dashboard ConfigMap, such as the one that selects a Grafana folder."
  type        = map(string)
  default     = {}
}

variable "prometheus_rule" {
  description = "Create a PrometheusRule instead of a ConfigMap. Install the Prometheus Operator's CRDs before you plan."
  type        = bool
  default     = false
}

variable "prometheus_rule_labels" {
  description = "Labels that the Prometheus Operator uses to select rules."
  type        = map(string)
  default     = {}
}

variable "labels" {
  description = "Additional labels for all resources."
  type        = map(string)
  default     = {}
}
