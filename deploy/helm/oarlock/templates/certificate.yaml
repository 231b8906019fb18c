{{- if .Values.tls.issuerRef -}}
{{- $name := include "oarlock.name" . -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels:
    {{- include "oarlock.selector" . | nindent 4 }}
spec:
  secretName: {{ $name }}-tls
  issuerRef:
    {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  commonName: oarlock-node
  privateKey: {algorithm: ECDSA, size: 256}
  # Tools in a pod show this certificate where clients need one.
  usages: [digital signature, server auth, client auth]
  dnsNames:
    {{- range concat (include "oarlock.hosts" . | splitList "\n") .Values.tls.extraNames }}
    - {{ quote . }}
    {{- end }}
{{- end }}
