{{/* Refuses values that contradict each other. values.schema.json checks names and types, but cannot give advice. */}}

{{- define "ottla.refusals" -}}
  {{- /* Kubernetes allows 63 characters, and the longest ending is -external-999. */ -}}
  {{- if not (regexMatch "^[a-z]([a-z0-9-]{0,48}[a-z0-9])?$" (include "ottla.name" .)) -}}
    {{- fail "set fullnameOverride to a name that begins with a letter, and has at most 50 small letters, digits and hyphens" -}}
  {{- end -}}
  {{- range $label, $_ := include "ottla.selector" . | fromYaml -}}
    {{- if hasKey ($.Values.podLabels | default dict) $label }}{{ fail (printf "podLabels: the chart already sets %s" $label) }}{{ end -}}
  {{- end -}}
  {{- if and .Values.serviceAccount.existingName .Values.serviceAccount.annotations -}}
    {{- fail "serviceAccount.annotations cannot change the account in serviceAccount.existingName" -}}
  {{- end -}}
  {{- include "ottla.storageRefusals" .Values -}}
  {{- if .Values.failover }}{{ include "ottla.failoverRefusals" .Values }}{{ end -}}
  {{- include "ottla.bucketRefusals" (list "cluster.bucket" .Values.cluster.bucket) -}}
  {{- with .Values.backup }}{{ include "ottla.bucketRefusals" (list "backup" .) }}{{ end -}}
  {{- include "ottla.listenerRefusals" .Values -}}
  {{- include "ottla.settingRefusals" .Values -}}
  {{- if not .Values.allowClearText }}{{ include "ottla.clearTextRefusals" .Values }}{{ end -}}
  {{- include "ottla.upgradeRefusals" . -}}
  {{- include "ottla.emptyBrokerRefusals" . -}}
{{- end -}}

{{/* With failover, a new pod has only what is in its bucket, and takes an empty bucket for a first boot. */}}
{{- define "ottla.emptyBrokerRefusals" -}}
  {{- $old := include "ottla.oldWorkload" . | fromYaml -}}
  {{- if and $old (or .Values.failover (eq $old.kind "Deployment")) -}}
    {{- $before := include "ottla.backupLocation" (first $old.spec.template.spec.containers).env -}}
    {{- $hasMoved := ne $before (include "ottla.backupLocation" (include "ottla.variables" . | fromYamlArray)) -}}
    {{- $status := $old.status | default dict -}}
    {{- if eq $old.kind "Deployment" -}}
      {{- if $hasMoved -}}
        {{- fail "the data of this release is only in its backup, so keep backup.url, backup.endpoint and backup.account. To use another bucket, uninstall the release, copy all objects, and install it again" -}}
      {{- end -}}
    {{- else if $hasMoved -}}
      {{- fail "failover would start without the data of this release. First upgrade with these values of backup and without failover, and wait until the backup is complete" -}}
    {{- else if not (and $status.updatedReplicas $status.readyReplicas) -}}
      {{- /* A broker claims a new bucket before it is ready, and no first boot follows a claim. */ -}}
      {{- fail "the broker is not ready with its present values, so its backup may be missing. Turn failover on when it is ready" -}}
    {{- end -}}
  {{- else if and .Values.failover (or .Release.IsUpgrade (include "ottla.cannotLook" .)) -}}
    {{- if ne (.Values.confirmedBackupUrl | default "") .Values.backup.url -}}
      {{- fail "the chart cannot see whether this release has data that backup.url lacks. If the release is new, or its backup there is complete, set confirmedBackupUrl to the same URL" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{/* Stops before a new default locks clients or brokers out. */}}
{{- define "ottla.upgradeRefusals" -}}
  {{- if and (not .Values.adminPasswordSecret.name) (not .Values.allowedNamespaces) (include "ottla.cannotLook" .) -}}
    {{- fail "the chart cannot see whether the brokers already have clients; list their namespaces in allowedNamespaces, or \"*\" for all" -}}
  {{- end -}}
  {{- if and .Values.cluster.enabled (not (.Values.env).PGSSLMODE) (include "ottla.mayReplaceOldVersion" .) -}}
    {{- $database := .Values.cluster.database -}}
    {{- $url := $database.url -}}
    {{- with $database.urlSecret.name -}}
      {{- $url = lookup "v1" "Secret" $.Release.Namespace . | dig "data" $database.urlSecret.key "" | b64dec -}}
    {{- end -}}
    {{- if and $url (not (regexMatch "[?&]sslmode=" $url)) -}}
      {{- fail "since 0.7.0, brokers refuse a Postgres without TLS; set env.PGSSLMODE=require if yours has TLS, or else env.PGSSLMODE=disable" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- define "ottla.storageRefusals" -}}
  {{- $database := .cluster.database -}}
  {{- $bucket := .cluster.bucket -}}
  {{- if not .cluster.enabled -}}
    {{- if or $database.url $database.urlSecret.name $database.passwordSecret.name $bucket.url (not (has (int .cluster.brokers) (list 1 3))) -}}
      {{- fail "cluster.brokers, cluster.database and cluster.bucket need cluster.enabled=true" -}}
    {{- end -}}
  {{- else if eq (empty $database.url) (empty $database.urlSecret.name) -}}
    {{- fail "a cluster needs exactly one of cluster.database.url and cluster.database.urlSecret.name" -}}
  {{- else if (.backup).url -}}
    {{- fail "backup is for a single broker; back up the database of a cluster instead" -}}
  {{- else if or .volume.existingClaim .volume.storageClass -}}
    {{- fail "a cluster uses no volume; `ottla cluster import` moves the data of a single broker into it" -}}
  {{- end -}}
  {{- with $database.url -}}
    {{- if not (regexMatch "^postgres(ql)?://" .) }}{{ fail "write cluster.database.url as postgres://USER@HOST/DATABASE" }}{{ end -}}
    {{- if regexMatch "://[^:@/]*:[^?]*@|[?&]password=" . -}}
      {{- fail "cluster.database.url has a password; use cluster.database.passwordSecret or cluster.database.urlSecret" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- define "ottla.failoverRefusals" -}}
  {{- $given := dict -}}
  {{- include "ottla.flatten" (list "" .settings $given) -}}
  {{- if not (.backup).url -}}
    {{- fail "failover is for a single broker with backup.url" -}}
  {{- else if or .volume.existingClaim .volume.storageClass -}}
    {{- fail "failover keeps the data on the node's disk; remove volume.existingClaim and volume.storageClass" -}}
  {{- else if eq (.advertise | default "") "pod" -}}
    {{- fail "advertise: with failover, each pod has another name, so remove this value" -}}
  {{- else if or (get $given "bucket.restore" | toString | lower | eq "true") (hasKey $given "bucket.restore.at") -}}
    {{- fail "failover restores by itself; remove bucket.restore and bucket.restore.at from the settings" -}}
  {{- else if get $given "bucket.unfenced" | toString | lower | eq "true" -}}
    {{- fail "failover needs conditional writes; remove bucket.unfenced from the settings" -}}
  {{- end -}}
{{- end -}}

{{- define "ottla.bucketRefusals" -}}
  {{- $name := first . -}}
  {{- $bucket := last . -}}
  {{- $url := $bucket.url | default "" -}}
  {{- if and (not $url) (or $bucket.endpoint $bucket.variablesSecret.name $bucket.instanceRole) -}}
    {{- fail (printf "%s.url is missing; to run without a bucket, remove the other values of %s" $name $name) -}}
  {{- end -}}
  {{- range list (list "region" "s3://" $bucket.region) (list "account" "az://" $bucket.account) (list "googleKeySecret" "gs://" $bucket.googleKeySecret.name) -}}
    {{- if and (last .) (not (hasPrefix (index . 1) $url)) -}}
      {{- fail (printf "%s.%s needs a %s.url with %s" $name (first .) $name (index . 1)) -}}
    {{- end -}}
  {{- end -}}
  {{- if and (hasPrefix "az://" $url) (not $bucket.account) }}{{ fail (printf "a bucket with az:// needs %s.account" $name) }}{{ end -}}
{{- end -}}

{{- define "ottla.listenerRefusals" -}}
  {{- if and .cluster.enabled .external.host (not (contains "{id}" .external.host)) -}}
    {{- fail "external.host needs {id}, as in kafka-{id}.example.com, because clients must reach each broker of a cluster" -}}
  {{- end -}}
  {{- if and .mqtt.routes (not .mqtt.enabled) }}{{ fail "mqtt.routes needs mqtt.enabled=true" }}{{ end -}}
  {{- if and .http.requireTls (not .tlsSecret.name) }}{{ fail "http.requireTls needs tlsSecret.name" }}{{ end -}}
  {{- $isExposed := or .external.host (and .mqtt.enabled (ne .mqtt.service.type "ClusterIP")) -}}
  {{- if and $isExposed (not .adminPasswordSecret.name) (not .exposeWithoutPassword) -}}
    {{- fail "clients outside Kubernetes would need no password; set adminPasswordSecret.name, or exposeWithoutPassword=true" -}}
  {{- end -}}
{{- end -}}

{{/* The chart asks instead of turning TLS on. It cannot always tell an upgrade, which must lock no client out, from an installation. */}}
{{- define "ottla.clearTextRefusals" -}}
  {{- $given := dict -}}
  {{- include "ottla.flatten" (list "" .settings $given) -}}
  {{- $hasSasl := get $given "listener.security.protocol.map" | toString | upper | contains "SASL" -}}
  {{- /* With an authorizer, MQTT takes passwords on every listener. */ -}}
  {{- $hasPasswords := or .adminPasswordSecret.name $hasSasl (and .mqtt.enabled (get $given "authorizer.class.name")) -}}
  {{- if and $hasPasswords (not .tlsSecret.name) -}}
    {{- fail "passwords would cross the network in clear text; set tlsSecret.name, or allowClearText=true to keep clients without TLS" -}}
  {{- end -}}
  {{- if and .tlsSecret.name (not (or .adminPasswordSecret.name .http.requireTls (get $given "http.security"))) -}}
    {{- fail "the console, the metrics and the registry would also answer without TLS; set http.requireTls=true, or allowClearText=true to keep clients that use http://" -}}
  {{- end -}}
{{- end -}}

{{- define "ottla.settingRefusals" -}}
  {{- $given := dict -}}
  {{- include "ottla.flatten" (list "" .settings $given) -}}
  {{- $sources := dict
    "admin.password" "adminPasswordSecret"
    "advertise|advertised.listeners|listen|listeners" "external.host"
    "broker.rack" "the pod's label topology.kubernetes.io/zone"
    "bucket.failover" "failover"
    "bucket.url|bucket.instance.role" "backup"
    "cluster.bucket|cluster.bucket.instance.role" "cluster.bucket"
    "cluster.database" "cluster.database"
    "data|log.dirs?" "volume"
    "http.hosts" "http.hosts"
    "http.listen" "the port of its probes"
    "memory|memory.budget" "memory.budget"
    "mqtt.listen" "mqtt.enabled"
    "node.id|broker.id" "the pod's index"
    "registry.listen" "registry.enabled" -}}
  {{- range $name := keys $given (.secretSettings | default dict) | sortAlpha -}}
    {{- range $pattern, $source := $sources -}}
      {{- if regexMatch (printf "^(%s)$" $pattern) $name -}}
        {{- fail (printf "remove %s from the settings: the chart derives it from %s" $name $source) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- range $name, $value := $given -}}
    {{- if or (regexMatch "[.](password|keystore[.]key|jaas[.]config)$" $name) (regexMatch "://[^/]*:[^/]*@" (toString $value)) -}}
      {{- fail (printf "settings.%s would put a secret into a ConfigMap; use secretSettings" $name) -}}
    {{- end -}}
  {{- end -}}
  {{- range $name, $secret := .secretSettings -}}
    {{- if not $secret.name }}{{ fail (printf "secretSettings.%s needs the name of a Secret" $name) }}{{ end -}}
  {{- end -}}
  {{- range $name, $_ := .env -}}
    {{- if regexMatch "^OTTLA_(SET_|ADMIN_PASSWORD$)" $name -}}
      {{- fail (printf "env.%s is a setting; use settings, secretSettings or adminPasswordSecret" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
