apiVersion: v1
kind: Service
metadata: {{- include "ottla.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{- include "ottla.serviceSelector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: http, port: 9080, targetPort: http }
    {{- if .Values.registry.enabled }}
    - { name: registry, port: 8081, targetPort: registry }
    {{- end }}
---
# Gives each pod a name of its own, which the brokers of a cluster advertise.
apiVersion: v1
kind: Service
metadata: {{- include "ottla.metadata" (list . "-headless") | nindent 2 }}
spec:
  clusterIP: None
  # Otherwise resolvers cache a missing name while the broker starts.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
{{- if .Values.mqtt.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list . "-mqtt") | nindent 2 }}
  annotations: {{- toYaml .Values.mqtt.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.mqtt.service.type }}
  {{- if and (eq .Values.mqtt.service.type "LoadBalancer") (not .Values.cluster.enabled) }}
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{- include (.Values.cluster.enabled | ternary "ottla.proxySelector" "ottla.serviceSelector") . | nindent 4 }}
  ports:
    - { name: mqtt, port: {{ include "ottla.mqttPort" . }}, targetPort: mqtt }
{{- end }}
{{- if .Values.external.host }}
{{- range $id := include "ottla.brokers" . | int | until }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ottla.metadata" (list $ (printf "-external-%d" $id)) | nindent 2 }}
  annotations: {{ toJson $.Values.external.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $.Values.external.type }}
  {{- if eq $.Values.external.type "LoadBalancer" }}
  # Keeps the client's address, by which the broker limits failed logins.
  externalTrafficPolicy: Local
  {{- end }}
  # A broker can lead partitions before its first probe. But with failover, the pod of a dead node stays beside its successor.
  publishNotReadyAddresses: {{ not $.Values.failover }}
  selector:
    {{- include "ottla.selector" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $id }}
  ports:
    - { name: external, port: {{ int $.Values.external.port }}, targetPort: external }
{{- end }}
{{- end }}
