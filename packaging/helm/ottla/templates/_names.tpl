{{/* The names, labels and ports on which several objects must agree. */}}

{{- define "ottla.name" -}}
  {{- .Values.fullnameOverride | default (contains "ottla" .Release.Name | ternary .Release.Name (print .Release.Name "-ottla")) -}}
{{- end -}}

{{- define "ottla.podDomain" -}}
  {{- include "ottla.name" . }}-headless.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* Kubernetes replaces $(POD_NAME). */}}
{{- define "ottla.advertisedHost" -}}
  {{- $default := or .Values.cluster.enabled .Values.tlsSecret.name | empty | ternary "service" "pod" -}}
  {{- if and (eq (.Values.advertise | default $default) "pod") (not .Values.failover) -}}
    $(POD_NAME).{{ include "ottla.podDomain" . }}
  {{- else if .Values.cluster.enabled -}}
    {{- fail "advertise: each broker of a cluster needs its own name, so remove this value" -}}
  {{- else -}}
    {{- include "ottla.name" . }}.{{ .Release.Namespace }}.svc
  {{- end -}}
{{- end -}}

{{- define "ottla.brokers" -}}
  {{- .Values.cluster.enabled | ternary .Values.cluster.brokers 1 | int -}}
{{- end -}}

{{- define "ottla.protocol" -}}
  {{- if .Values.adminPasswordSecret.name }}SASL_{{ end }}{{ if .Values.tlsSecret.name }}SSL{{ else }}PLAINTEXT{{ end -}}
{{- end -}}

{{- define "ottla.mqttPort" -}}
  {{- if .Values.tlsSecret.name }}8883{{ else }}1883{{ end -}}
{{- end -}}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* If somebody scales a single broker, the new pods have other topics. Clients must not reach them. */}}
{{- define "ottla.serviceSelector" -}}
{{ include "ottla.selector" . }}
{{- if not .Values.cluster.enabled }}
apps.kubernetes.io/pod-index: "0"
{{- end }}
{{- end -}}

{{- define "ottla.proxySelector" -}}
app.kubernetes.io/name: ottla-mqtt-proxy
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* Takes the root and the ending of the object's name. */}}
{{- define "ottla.metadata" -}}
{{- $root := first . -}}
name: {{ print (include "ottla.name" $root) (last .) | quote }}
namespace: {{ quote $root.Release.Namespace }}
labels:
  {{- include "ottla.selector" $root | nindent 2 }}
  app.kubernetes.io/version: {{ quote $root.Chart.AppVersion }}
  app.kubernetes.io/managed-by: {{ quote $root.Release.Service }}
{{- end -}}
