output "dashboard_config_map" {
  description = "Name of the dashboard ConfigMap."
  value       = kubernetes_config_map_v1.dashboard.metadata[0].name
}

output "rules_config_map" {
  description = "Name of the rules ConfigMap, or null if prometheus_rule is true."
  value       = one([for rules in kubernetes_config_map_v1.rules : rules.metadata[0].name])
}
