{{/* The broker's configuration. Variables have the secrets, the storage and each pod's own values. The file has the rest. */}}

{{/* In MiB. */}}
{{- define "ottla.budget" -}}
  {{- $limit := include "ottla.mebibytes" (list "memory.limit" .Values.memory.limit) | int -}}
  {{- if lt $limit 128 }}{{ fail "memory.limit must be at least 128Mi" }}{{ end -}}
  {{- $budget := div $limit 2 -}}
  {{- with .Values.memory.budget }}{{ $budget = include "ottla.mebibytes" (list "memory.budget" .) | int }}{{ end -}}
  {{- $most := sub $limit (max 64 (div $limit 4)) -}}
  {{- if or (lt $budget 32) (gt $budget $most) -}}
    {{- fail (printf "memory.budget must be between 32Mi and %dMi, because the program and the page cache count for memory.limit too" $most) -}}
  {{- end -}}
  {{- $budget -}}
{{- end -}}

{{- define "ottla.file" -}}
  {{- $protocol := include "ottla.protocol" . -}}
  {{- $all := dict "listen" (list "INTERNAL://:9092") "http.listen" ":9080" -}}
  {{- if .Values.external.host }}{{ $_ := set $all "listen" (append $all.listen "EXTERNAL://:9094") }}{{ end -}}
  {{- $_ := set $all "listener.security.protocol.map" (printf "INTERNAL:%s,EXTERNAL:%s" $protocol $protocol) -}}
  {{- /* HTTP is as open as the Kafka port, unless `settings` says otherwise. */ -}}
  {{- $_ := set $all "http.security" (get (dict "SASL_SSL" "tls" "SASL_PLAINTEXT" "password") $protocol | default "none") -}}
  {{- if and .Values.http.requireTls (eq $protocol "SSL") }}{{ $_ := set $all "http.security" "encrypted" }}{{ end -}}
  {{- if .Values.failover }}{{ $_ := set $all "bucket.failover" true }}{{ end -}}
  {{- if .Values.registry.enabled }}{{ $_ := set $all "registry.listen" ":8081" }}{{ end -}}
  {{- if .Values.mqtt.enabled }}{{ $_ := set $all "mqtt.listen" (print $protocol "://:" (include "ottla.mqttPort" .)) }}{{ end -}}
  {{- with .Values.tlsSecret.name -}}
    {{- $_ := set $all "ssl.keystore.location" (print "/secrets/" . "/tls.crt") -}}
    {{- $_ := set $all "ssl.key.location" (print "/secrets/" . "/tls.key") -}}
  {{- end -}}
  {{- $given := dict -}}
  {{- include "ottla.flatten" (list "" .Values.settings $given) -}}
  {{- range $name, $value := $given }}{{ $_ := set $all $name $value }}{{ end -}}
  {{- include "ottla.table" (list "settings" $all) | trim -}}
  {{- range .Values.mqtt.routes -}}
    {{- print "\n\n[[mqtt.route]]" (include "ottla.table" (list "mqtt.routes" .)) -}}
  {{- end -}}
  {{- range $name, $topic := .Values.topics -}}
    {{- print "\n\n[topics." (toJson $name) "]" (include "ottla.table" (list (print "topics." $name) $topic)) -}}
  {{- end -}}
{{- end -}}

{{/* Every name under which DNS finds the Service or this pod. */}}
{{- define "ottla.hosts" -}}
  {{- $hosts := .Values.http.hosts | default list -}}
  {{- $name := include "ottla.name" . -}}
  {{- range list $name (print "$(POD_NAME)." $name "-headless") -}}
    {{- $host := print . "." $.Release.Namespace -}}
    {{- $whole := print $host ".svc." $.Values.clusterDomain -}}
    {{- $hosts = concat $hosts (list . $host (print $host ".svc") $whole (print $whole ".")) -}}
  {{- end -}}
  {{- join "," $hosts -}}
{{- end -}}

{{- define "ottla.bucket" -}}
  {{- empty (.Values.backup).url | ternary .Values.cluster.bucket .Values.backup | toYaml -}}
{{- end -}}

{{- define "ottla.variables" -}}
  {{- $database := .Values.cluster.database -}}
  {{- $bucket := include "ottla.bucket" . | fromYaml -}}
  {{- $bucketNames := .Values.cluster.enabled | ternary
    (list "OTTLA_SET_CLUSTER_BUCKET" "OTTLA_SET_CLUSTER_BUCKET_INSTANCE_ROLE")
    (list "OTTLA_SET_BUCKET_URL" "OTTLA_SET_BUCKET_INSTANCE_ROLE") -}}
  {{- $advertise := printf "INTERNAL://%s:9092" (include "ottla.advertisedHost" .) -}}
  {{- with .Values.external.host -}}
    {{- $advertise = printf "%s,EXTERNAL://%s:%d" $advertise (replace "{id}" "$(OTTLA_SET_NODE_ID)" .) (int $.Values.external.port) -}}
  {{- end -}}
  {{- $texts := dict
    "TMPDIR" "/tmp"
    "OTTLA_SET_MEMORY" (print (include "ottla.budget" .) "MiB")
    "OTTLA_SET_CLUSTER_DATABASE" $database.url
    (first $bucketNames) $bucket.url
    (last $bucketNames) ($bucket.instanceRole | ternary "true" "")
    "AWS_REGION" $bucket.region
    "AZURE_STORAGE_ACCOUNT" $bucket.account -}}
  {{- $endpoints := dict "s3" "AWS_ENDPOINT_URL" "gs" "GOOGLE_BASE_URL" "az" "AZURE_STORAGE_ENDPOINT" -}}
  {{- with $bucket.url }}{{ $_ := set $texts (get $endpoints (trunc 2 .)) $bucket.endpoint }}{{ end -}}
  {{- range $name, $secret := dict "PGPASSFILE" $database.passwordSecret "GOOGLE_APPLICATION_CREDENTIALS" $bucket.googleKeySecret -}}
    {{- if $secret.name }}{{ $_ := set $texts $name (print "/secrets/" $secret.name "/" $secret.key) }}{{ end -}}
  {{- end -}}
  {{- range $name, $value := .Values.env -}}
    {{- if or (get $texts $name) (eq $name "POD_NAME") }}{{ fail (printf "env.%s: the chart already sets this variable" $name) }}{{ end -}}
    {{- $_ := set $texts $name (include "ottla.text" (list (print "env." $name) $value)) -}}
  {{- end -}}
  {{- $secrets := dict "admin.password" .Values.adminPasswordSecret "cluster.database" $database.urlSecret -}}
- name: POD_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: OTTLA_SET_NODE_ID
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
# Kubernetes 1.35 copies this label from the node. Without it, the variable is empty and the broker has no zone.
- name: OTTLA_SET_BROKER_RACK
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
- name: OTTLA_SET_ADVERTISE
  value: {{ quote $advertise }}
- name: OTTLA_SET_HTTP_HOSTS
  value: {{ include "ottla.hosts" . | quote }}
{{- range $name, $text := $texts }}
{{- if $text }}
- name: {{ quote $name }}
  {{- /* Kubernetes expands $(NAME), and reads $$ as $. */}}
  value: {{ replace "$" "$$" $text | quote }}
{{- end }}
{{- end }}
{{- range $setting, $secret := merge $secrets (.Values.secretSettings | default dict) }}
{{- if $secret.name }}
- name: OTTLA_SET_{{ $setting | replace "_" "__" | replace "." "_" | upper }}
  valueFrom: { secretKeyRef: {{ toJson $secret }} }
{{- end }}
{{- end }}
{{- end -}}
