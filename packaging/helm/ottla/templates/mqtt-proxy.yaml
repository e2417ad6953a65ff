{{/* One broker of a cluster serves MQTT. A Service cannot find it, because a pod is ready for all its ports or for none. */}}

{{- define "ottla.proxyFile" -}}
global
  maxconn {{ int .Values.mqtt.proxy.connections }}
  nbthread 2
  tune.bufsize 8192

resolvers kubernetes
  parse-resolv-conf
  accepted_payload_size 8192
  hold obsolete 30s

defaults
  timeout connect 5s
  # The broker enforces each device's keep-alive, which may be off. TCP's keep-alive finds dead peers.
  timeout client 24d
  timeout server 24d
  timeout client-fin 30s
  timeout server-fin 30s
  option tcpka

frontend health
  mode http
  bind :::9080 v4v6
  timeout client 10s
  monitor-uri /healthz

listen mqtt
  mode tcp
  bind :::{{ include "ottla.mqttPort" . }} v4v6
  option httpchk GET /readyz/mqtt
  timeout check 3s
  default-server check port 9080 inter 1s rise 1 fall 2 on-marked-down shutdown-sessions resolvers kubernetes init-addr none
  # DNS lists the brokers, so scaling does not change this file. A change replaces the proxies, which disconnects all devices.
  server-template broker- {{ gt (include "ottla.brokers" . | int) 100 | ternary 2000 200 }} {{ include "ottla.podDomain" . }}.{{ .Values.clusterDomain }}:{{ include "ottla.mqttPort" . }}
{{- end -}}

{{- if and .Values.mqtt.enabled .Values.cluster.enabled }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "ottla.metadata" (list . "-mqtt") | nindent 2 }}
data:
  haproxy.cfg: {{ print (include "ottla.proxyFile" .) "\n" | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "ottla.metadata" (list . "-mqtt") | nindent 2 }}
spec:
  replicas: {{ int .Values.mqtt.proxy.replicas }}
  selector:
    matchLabels: {{- include "ottla.proxySelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.proxySelector" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "ottla.proxyFile" . | sha256sum | quote }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      {{- include "ottla.spread" (list . "ottla.proxySelector") | nindent 6 }}
      containers:
        - name: haproxy
          image: {{ quote .Values.mqtt.proxy.image }}
          command: [haproxy, -db, -f, /config/haproxy.cfg]
          ports:
            - { name: mqtt, containerPort: {{ include "ottla.mqttPort" . }} }
            - { name: health, containerPort: 9080 }
          # The limit allows 32 KiB for each connection, which has two buffers and two sockets.
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: {{ add 128 (div .Values.mqtt.proxy.connections 32) }}Mi }
          readinessProbe:
            httpGet: { path: /healthz, port: health }
            # The first checks of the brokers must have ended.
            initialDelaySeconds: 5
            timeoutSeconds: 10
          securityContext: {{- include "ottla.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /config, readOnly: true }
      volumes:
        - name: config
          configMap: { name: {{ include "ottla.name" . }}-mqtt }
{{- end }}
