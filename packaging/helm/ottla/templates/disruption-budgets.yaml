{{- if .Values.cluster.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "ottla.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: {{ int .Values.cluster.maxUnavailable }}
  # No broker is ready while Postgres is down. That must not block the draining of nodes.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
{{- if .Values.mqtt.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "ottla.metadata" (list . "-mqtt") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "ottla.proxySelector" . | nindent 6 }}
{{- end }}
{{- end }}
