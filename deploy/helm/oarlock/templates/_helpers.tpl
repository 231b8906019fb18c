{{- define "oarlock.name" -}}
{{- $release := .Release.Name -}}
{{- .Values.fullnameOverride | default (ternary $release (print $release "-oarlock") (contains "oarlock" $release)) -}}
{{- end -}}

{{/* Kubernetes refuses a change of a StatefulSet's selector, so this one label must tell two releases apart. */}}
{{- define "oarlock.selector" -}}
app.kubernetes.io/name: {{ include "oarlock.name" . }}
{{- end -}}

{{- define "oarlock.secret" -}}
{{- .Values.existingSecret | default (include "oarlock.name" .) -}}
{{- end -}}

{{/* The name of the restore whose data the pods serve, if any. */}}
{{- define "oarlock.restore" -}}
{{- with .Values.restore.name }}{{ if ne . "none" }}{{ . }}{{ end }}{{ end -}}
{{- end -}}

{{- define "oarlock.dir" -}}
/var/lib/oarlock/{{ with include "oarlock.restore" . }}restored-{{ . }}{{ else }}node{{ end }}
{{- end -}}

{{/* The flags that `serve` and `restore` share. Clients may be in other namespaces, and get the longer name. */}}
{{- define "oarlock.place" -}}
- --dir={{ include "oarlock.dir" . }}
- --peer-addr=$(POD).{{ include "oarlock.name" . }}-nodes:7101
- --client-addr={{ include "oarlock.clientHost" . }}:7001
{{- end -}}

{{- define "oarlock.clientHost" -}}
$(POD).{{ include "oarlock.name" . }}-nodes.$(NAMESPACE).svc
{{- end -}}

{{/* What both containers have. */}}
{{- define "oarlock.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: data, mountPath: /var/lib/oarlock}
  - {name: settings, mountPath: /etc/oarlock, readOnly: true}
  - {name: tmp, mountPath: /tmp}
  {{- if .Values.backups.enabled }}
  - {name: backups, mountPath: /backups}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
env:
  - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  # As variables, these also serve the tools under `kubectl exec`.
  {{- if .Values.tls.enabled }}
  - {name: OARLOCK_TLS_CERT, value: /etc/oarlock/node.crt}
  - {name: OARLOCK_TLS_KEY, value: /etc/oarlock/node.key}
  {{- end }}
  {{- with .Values.backups.bucket }}
  {{- with .endpoint }}
  - {name: OARLOCK_S3_ENDPOINT, value: {{ quote . }}}
  {{- end }}
  {{- with .region }}
  - {name: OARLOCK_S3_REGION, value: {{ quote . }}}
  {{- end }}
  {{- if .existingSecret }}
  - {name: OARLOCK_S3_KEYS_FILE, value: /etc/oarlock/s3-keys}
  {{- end }}
  {{- if .hasAuthority }}
  - {name: OARLOCK_S3_CA, value: /etc/oarlock/s3-ca.crt}
  {{- end }}
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The names that a certificate needs, one a line: those of the pods, and those by which applications dial the service. */}}
{{- define "oarlock.hosts" -}}
{{- $name := include "oarlock.name" . -}}
*.{{ $name }}-nodes.{{ .Release.Namespace }}.svc
{{ $name }}
{{ $name }}.{{ .Release.Namespace }}
{{ $name }}.{{ .Release.Namespace }}.svc
{{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "oarlock.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end -}}
