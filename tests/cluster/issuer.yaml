# The Issuer and the CA Secret that deploy/samples/production.yaml refers to.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
  namespace: default
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: rivven-ca
  namespace: default
spec:
  isCA: true
  commonName: rivven-ca
  secretName: rivven-ca
  issuerRef:
    name: self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: rivven-ca
  namespace: default
spec:
  ca:
    secretName: rivven-ca
