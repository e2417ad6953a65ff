{{- if not .Values.serviceAccount.existingName }}
# The account has no permissions in Kubernetes. A cloud can give it a role for the bucket.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ottla.metadata" (list . "") | nindent 2 }}
  annotations: {{- toYaml .Values.serviceAccount.annotations | nindent 4 }}
{{- end }}
