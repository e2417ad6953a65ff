# Alerts for Prometheus; see docs/reference/metrics.md. Only OttlaDown depends on the name of the job.
# The broker decides what is a fault, so Prometheus, `ottla doctor` and the console agree. The label `code` names the condition.
groups:
  - name: ottla
    rules:
      - alert: OttlaDown
        expr: up{job="ottla"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The broker does not answer scrapes.
          description: Check the process, its log, and the scraper's password.
      - alert: OttlaProblem
        expr: ottla_condition_info{severity="problem"}
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.what }}"
          description: "{{ $labels.why }} Run `ottla doctor` for the cases and the advice."
      - alert: OttlaWarning
        expr: ottla_condition_info{severity="warning"}
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.what }}"
          description: "{{ $labels.why }} Run `ottla doctor` for the cases and the advice."
      # A condition that the broker cannot measure causes neither of the two alerts above. One failed measurement is no outage.
      - alert: OttlaHealthUnknown
        expr: ottla_conditions_unknown > 0 unless ottla_cluster_out_of_touch == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The broker cannot measure some of its conditions.
          description: Run `ottla doctor` for the reason.
