{{- include "rivven.members" (dict "top" . "kind" "RivvenBackup" "all" .Values.backups) }}
