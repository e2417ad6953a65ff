{{- include "ottla.refusals" . -}}
{{- $name := include "ottla.name" . -}}
{{- $cluster := .Values.cluster -}}
{{- $bucket := include "ottla.bucket" . | fromYaml -}}
{{- $secrets := list .Values.tlsSecret.name $cluster.database.passwordSecret.name $bucket.googleKeySecret.name -}}
{{- $secrets = concat $secrets (.Values.mountedSecrets | default list) | compact | uniq -}}
{{- $checksum := dict "checksum/config" (include "ottla.file" . | sha256sum) -}}
apiVersion: apps/v1
kind: {{ if .Values.failover }}Deployment{{ else }}StatefulSet{{ end }}
metadata: {{- include "ottla.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ include "ottla.brokers" . }}
  {{- if .Values.failover }}
  # A StatefulSet would not replace the pod of a dead node. A new pod becomes ready only after the old one has stopped.
  strategy: { type: Recreate }
  {{- else }}
  serviceName: {{ $name }}-headless
  # Brokers do not depend on each other. Updates still replace one at a time.
  podManagementPolicy: Parallel
  {{- end }}
  {{- if $cluster.enabled }}
  # Resolvers must forget a broker's old address before the next broker stops.
  minReadySeconds: 30
  {{- end }}
  selector:
    matchLabels: {{- include "ottla.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include (.Values.failover | empty | ternary "ottla.selector" "ottla.serviceSelector") . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{- merge $checksum (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      serviceAccountName: {{ .Values.serviceAccount.existingName | default $name | quote }}
      terminationGracePeriodSeconds: 120
      {{- if $cluster.enabled }}
      {{- include "ottla.spread" (list . "ottla.selector") | nindent 6 }}
      {{- else if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- end }}
      containers:
        - name: ottla
          image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | default (eq .Values.image.repository "ottla" | ternary "Never" "IfNotPresent") }}
          args: [serve, --config, /etc/ottla/ottla.toml]
          terminationMessagePolicy: FallbackToLogsOnError
          env: {{- include "ottla.variables" . | nindent 12 }}
          {{- with $bucket.variablesSecret.name }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: http, containerPort: 9080 }
            {{- if .Values.external.host }}
            - { name: external, containerPort: 9094 }
            {{- end }}
            {{- if .Values.registry.enabled }}
            - { name: registry, containerPort: 8081 }
            {{- end }}
            {{- if .Values.mqtt.enabled }}
            - { name: mqtt, containerPort: {{ include "ottla.mqttPort" . }} }
            {{- end }}
          resources:
            {{- range $kind, $cpu := dict "requests" .Values.cpu.request "limits" .Values.cpu.limit }}
            {{ $kind }}:
              memory: {{ quote $.Values.memory.limit }}
              {{- with $cpu }}
              cpu: {{ quote . }}
              {{- end }}
              {{- if and $.Values.failover (eq $kind "requests") }}
              ephemeral-storage: {{ quote $.Values.volume.size }}
              {{- end }}
            {{- end }}
          startupProbe:
            {{- /* With failover, a pod may wait for another broker, or for the bucket, for any time. */}}
            httpGet: { path: {{ if .Values.failover }}/healthz{{ else }}/readyz{{ end }}, port: http }
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: {{ div .Values.startupSeconds 2 }}
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 10
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          securityContext: {{- include "ottla.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/ottla, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if not $cluster.enabled }}
            - { name: data, mountPath: /var/lib/ottla }
            {{- end }}
            {{- range $index, $secret := $secrets }}
            - { name: secret-{{ $index }}, mountPath: /secrets/{{ $secret }}, readOnly: true }
            {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ quote $name }} }
        # The broker limits its files by the free space. It cannot see a sizeLimit, which would evict the pod.
        - name: tmp
          emptyDir: {}
        {{- if .Values.failover }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.volume.existingClaim }}
        - name: data
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
        {{- range $index, $secret := $secrets }}
        - name: secret-{{ $index }}
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }  # r--r-----
        {{- end }}
  {{- if not (or $cluster.enabled .Values.failover .Values.volume.existingClaim) }}
  # The claim is no object of the release, so `helm uninstall` leaves it.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.volume.size }} }
  {{- end }}
