{{/* The fields that the brokers share with MQTT's proxy. */}}

{{- define "ottla.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- $fields := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if .Values.failover }}
{{- /* By default, a pod stays on a dead node for five minutes. */}}
{{- range list "not-ready" "unreachable" }}
{{- $toleration := dict "key" (print "node.kubernetes.io/" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10 }}
{{- $_ := set $fields "tolerations" (append ($fields.tolerations | default list) $toleration) }}
{{- end }}
{{- end }}
{{- range $field, $value := $fields }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "ottla.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end -}}

{{/*
Takes the root and the name of a selector. Nodes are spread by affinity, because the scheduler applies no spread constraint to a
node that lacks the label of one of them, and nodes may have no zone.
*/}}
{{- define "ottla.spread" -}}
{{- $root := first . -}}
{{- $pods := dict "matchLabels" (include (last .) $root | fromYaml) -}}
{{- $term := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods) -}}
{{- $affinity := dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- if eq (last .) "ottla.selector" }}{{ $affinity = mergeOverwrite $affinity ($root.Values.affinity | default dict) }}{{ end -}}
affinity: {{- toYaml $affinity | nindent 2 }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ $root.Values.cluster.zoneSpread }}
    labelSelector: {{- toYaml $pods | nindent 6 }}
{{- end -}}
