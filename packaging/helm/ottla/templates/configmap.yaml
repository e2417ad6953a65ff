apiVersion: v1
kind: ConfigMap
metadata: {{- include "ottla.metadata" (list . "") | nindent 2 }}
data:
  ottla.toml: | {{- include "ottla.file" . | nindent 4 }}
