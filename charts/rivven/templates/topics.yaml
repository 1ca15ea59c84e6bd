{{- include "rivven.members" (dict "top" . "kind" "RivvenTopic" "all" .Values.topics "adopts" .Values.adoptTopics) }}
