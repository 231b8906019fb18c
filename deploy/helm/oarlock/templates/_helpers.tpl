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

{{/* What both containers have. It ends within the list `env`. */}}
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
env:
  - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
{{- end -}}

{{- define "oarlock.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end -}}
