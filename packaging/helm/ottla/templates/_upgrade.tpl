{{/* What the chart can learn about the release that it replaces. A question gives a text for yes, and nothing for no. */}}

{{/*
Whether a tool such as Argo CD renders the chart for a cluster into which `lookup` cannot see. Helm then calls each upgrade an
installation. Such a tool passes the cluster's kinds, and `helm template` alone has none.
*/}}
{{- define "ottla.cannotLook" -}}
  {{- if .Capabilities.APIVersions.Has "apps/v1/StatefulSet" -}}
    {{- /* Each namespace has this ConfigMap. With --create-namespace, the namespace does not exist yet. */ -}}
    {{- if not (lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt") -}}
      {{- if not (lookup "v1" "Namespace" "" "kube-system") }}yes{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{/* Whether the brokers may run version 0.6.0 or older, whose objects have no label with the version. */}}
{{- define "ottla.mayReplaceOldVersion" -}}
  {{- $labels := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ottla.name" .) | dig "metadata" "labels" dict -}}
  {{- if and (or .Release.IsUpgrade (include "ottla.cannotLook" .)) (not (hasKey $labels "app.kubernetes.io/version")) }}yes{{ end -}}
{{- end -}}

{{/* The brokers' StatefulSet, or their Deployment with failover, before an upgrade. It is empty if the chart sees none. */}}
{{- define "ottla.oldWorkload" -}}
  {{- if .Release.IsUpgrade -}}
    {{- $name := include "ottla.name" . -}}
    {{- /* An upgrade that has failed can leave both. */ -}}
    {{- or (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) (lookup "apps/v1" "Deployment" .Release.Namespace $name) | toYaml -}}
  {{- end -}}
{{- end -}}

{{/* Takes the variables of a broker, and gives those that say where its backup is. */}}
{{- define "ottla.backupLocation" -}}
  {{- $names := list "OTTLA_SET_BUCKET_URL" "AWS_ENDPOINT_URL" "GOOGLE_BASE_URL" "AZURE_STORAGE_ENDPOINT" "AZURE_STORAGE_ACCOUNT" -}}
  {{- $location := dict -}}
  {{- range . }}{{ if has .name $names }}{{ $_ := set $location .name (.value | default "" | trimSuffix "/") }}{{ end }}{{ end -}}
  {{- toJson $location -}}
{{- end -}}

{{/* Whether the release has a NetworkPolicy. Only an installation gets one without being asked, and upgrades keep it. */}}
{{- define "ottla.hasPolicy" -}}
  {{- if .Values.allowedNamespaces -}}
    {{- if not (has "*" .Values.allowedNamespaces) }}yes{{ end -}}
  {{- else if .Release.IsUpgrade -}}
    {{- $policy := lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (print (include "ottla.name" .) "-namespaces") -}}
    {{- if $policy }}yes{{ end -}}
  {{- else if not .Values.adminPasswordSecret.name -}}
    yes
  {{- end -}}
{{- end -}}
