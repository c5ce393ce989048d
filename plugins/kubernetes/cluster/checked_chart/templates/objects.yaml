{{- /* A value is printed as it is, so nothing in it can run `lookup` a second time. */}}
{{ .Values.objects }}
