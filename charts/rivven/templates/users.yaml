{{- include "rivven.members" (dict "top" . "kind" "RivvenUser" "all" .Values.users) }}
