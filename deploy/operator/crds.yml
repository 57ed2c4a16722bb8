# Generated: klamm-operator crds > deploy/operator/crds.yml
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: klammclusters.klamm.io
spec:
  group: klamm.io
  names:
    categories:
    - klamm
    kind: KlammCluster
    plural: klammclusters
    singular: klammcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.replicas
      name: Brokers
      type: integer
    - jsonPath: .status.readyReplicas
      name: Up
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: State
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of Klamm brokers.
        properties:
          spec:
            description: A cluster of Klamm brokers, on their own disks or over a shared store.
            properties:
              authentication:
                default: false
                description: >-
                  Whether clients must log in. The first user's password is in the Secret
                  NAME-admin.
                type: boolean
              config:
                additionalProperties:
                  description: >-
                    IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                    YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                    This allows you to have, for example, a JSON field that can accept a name or number.
                  x-kubernetes-int-or-string: true
                description: >-
                  Configuration keys of the brokers. Write a secret as $(NAME), a key of
                  envSecret.
                type: object
              envSecret:
                description: >-
                  A Secret whose keys become the brokers' environment variables. A change
                  restarts them.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              formatLevel:
                description: >-
                  Raises the format level to this, once all brokers run the image. It can't be
                  undone.
                format: int32
                maximum: 32767.0
                minimum: 1.0
                nullable: true
                type: integer
              image:
                description: The brokers' image. A change restarts them one at a time.
                maxLength: 512
                minLength: 1
                pattern: ^\S+$
                type: string
              journal:
                description: >-
                  The URL of a PostgreSQL or Redis server for an object store's journal. $(NAME)
                  is a key of envSecret. It can't be removed.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              kerberos:
                description: The brokers' files for Kerberos.
                nullable: true
                properties:
                  secretName:
                    description: >-
                      A Secret with krb5.keytab and optionally krb5.conf, mounted at
                      /etc/klamm/kerberos. A change of its contents restarts no broker.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - secretName
                type: object
              listeners:
                description: Listeners for clients outside Kubernetes.
                items:
                  properties:
                    advertisedPort:
                      description: The port that brokers advertise, if a proxy has another one than the Service.
                      format: int32
                      maximum: 65535.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    annotations:
                      additionalProperties:
                        type: string
                      description: Annotations of the Services. In values, {id} is the broker's id, or "bootstrap".
                      type: object
                    host:
                      description: >-
                        The host that a broker advertises, with {id} for its id. The default is the
                        load balancer's, or the node's address.
                      maxLength: 253
                      nullable: true
                      pattern: ^([a-z0-9.-]|\{id\})+$
                      type: string
                    insecure:
                      default: false
                      description: Allows the listener in a cluster without authentication.
                      type: boolean
                    name:
                      description: Its Services are CLUSTER-NAME to bootstrap, and CLUSTER-NAME-ID for each broker.
                      maxLength: 12
                      pattern: ^[a-z][a-z0-9]*$
                      type: string
                    port:
                      description: The port of the brokers and the Services.
                      format: int32
                      maximum: 65535.0
                      minimum: 1024.0
                      type: integer
                    type:
                      description: The type of these Services.
                      enum:
                      - LoadBalancer
                      - NodePort
                      - ClusterIP
                      type: string
                  required:
                  - name
                  - port
                  - type
                  type: object
                maxItems: 8
                type: array
              minReadySeconds:
                default: 30
                description: >-
                  How long all brokers must have been ready before the next one is stopped. DNS
                  caches keep a pod's old address for up to 30 s.
                format: int32
                maximum: 86400.0
                minimum: 0.0
                type: integer
              paused:
                default: false
                description: >-
                  Keeps the operator from changing the brokers and their objects, for repairs by
                  hand.
                type: boolean
              pod:
                description: Settings of the brokers' pods.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: A change restarts the brokers, as that of any other setting here does.
                    nullable: true
                    type: object
                  imagePullPolicy:
                    description: >-
                      When nodes pull the image. The default for a new cluster is IfNotPresent, also
                      with the tag latest.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    - null
                    nullable: true
                    type: string
                  imagePullSecrets:
                    description: Names of Secrets.
                    items:
                      type: string
                    nullable: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    nullable: true
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    nullable: true
                    type: object
                  priorityClassName:
                    nullable: true
                    type: string
                  serviceAccountName:
                    description: For a cloud's workload identity. Brokers do not call the Kubernetes API.
                    nullable: true
                    type: string
                  shareNodes:
                    default: false
                    description: Lets brokers run on the same node if there are too few nodes.
                    type: boolean
                  tolerations:
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    nullable: true
                    type: array
                type: object
              replicas:
                default: 3
                description: The number of brokers.
                format: int32
                maximum: 99.0
                minimum: 1.0
                type: integer
              resources:
                description: Of each broker. The default requests 250m of CPU and 256Mi of memory.
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: >-
                            Name must match the name of one entry in pod.spec.resourceClaims of the Pod
                            where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: >-
                            Request is the name chosen for a request in the referenced claim. If empty,
                            everything from the claim is made available, otherwise only the result of this
                            request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: "Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                    type: object
                  requests:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: "Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                    type: object
                type: object
              storage:
                description: A disk for each broker. The brokers replicate among them.
                nullable: true
                properties:
                  className:
                    description: The StorageClass, if not the default one.
                    maxLength: 253
                    nullable: true
                    type: string
                  deleteClaims:
                    default: false
                    description: Whether claims are deleted with the cluster, and with a broker that was removed.
                    type: boolean
                  size:
                    description: The size of each disk, such as 100Gi. It can grow.
                    maxLength: 16
                    pattern: ^[1-9][0-9]{0,6}(\.[0-9]{1,3})?[MGT]i?$
                    type: string
                required:
                - size
                type: object
              store:
                description: >-
                  The URL of a shared store; with storage, tiered+ and that of an object store.
                  $(NAME) is a key of envSecret.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              tls:
                description: TLS for all listeners, for HTTP and between brokers.
                nullable: true
                properties:
                  caSecretName:
                    description: >-
                      A Secret whose ca.crt has the trusted certificates. The default is ca.crt of
                      secretName, or else the chain in its tls.crt.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  secretName:
                    description: >-
                      A Secret with tls.crt, tls.key and optionally ca.crt. Brokers load a renewed
                      certificate without a restart.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - secretName
                type: object
              zones:
                description: >-
                  Values of topology.kubernetes.io/zone. Brokers take them in turn, and have them
                  as their rack.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 16
                type: array
            required:
            - image
            type: object
            x-kubernetes-validations:
            - message: set storage for the brokers' own disks, or store for a shared store
              rule: has(self.storage) || has(self.store)
            - message: >-
                without storage, store must be one that all brokers reach, such as
                s3://BUCKET/PREFIX
              rule: "!has(self.store) || has(self.storage) || !self.store.matches('(^|,) *(file:|memory:|replicated:|tiered[+])')"
            - message: "with storage, store must begin with tiered+ or replicated:"
              rule: "!has(self.store) || !has(self.storage) || self.store.startsWith('tiered+') || self.store.startsWith('replicated:')"
            - message: store has a password; put it into envSecret, and write $(NAME) in its place
              rule: "!has(self.store) || !self.store.matches('://[^/@:]*:([^$/@]|[$][^(])[^/]*@|password=([^$]|[$][^(])')"
            - message: >-
                journal must begin with postgres://, postgresql://, redis://, rediss:// or
                valkey://
              rule: "!has(self.journal) || self.journal.matches('^((postgres|postgresql|redis|rediss|valkey)://|[$][(])')"
            - message: "journal needs an object store in store: s3://, gs:// or az://, without tiered+"
              rule: "!has(self.journal) || (has(self.store) && self.store.matches('(^|,) *((s3|gs|az)://|[$][(])'))"
            - message: journal has a password; put it into envSecret, and write $(NAME) in its place
              rule: "!has(self.journal) || !self.journal.matches('://[^/@:]*:([^$/@]|[$][^(])[^/]*@|password=([^$]|[$][^(])')"
            - message: "journal can't be removed: it holds the newest writes, and the cluster refuses brokers without it"
              rule: has(self.journal) || !has(oldSelf.journal)
            - message: storage can't be added or removed
              rule: has(self.storage) == has(oldSelf.storage)
            - message: "store can't change: the data would stay behind"
              rule: "has(self.store) ? has(oldSelf.store) && self.store == oldSelf.store : !has(oldSelf.store)"
            - message: storage.className can't change
              rule: "!has(self.storage) || !has(oldSelf.storage) || (has(self.storage.className) ? has(oldSelf.storage.className) && self.storage.className == oldSelf.storage.className : !has(oldSelf.storage.className))"
            - message: storage.size can't shrink
              rule: "!has(self.storage) || !has(oldSelf.storage) || !quantity(self.storage.size).isLessThan(quantity(oldSelf.storage.size))"
            - message: "authentication can't change: clients would be locked out"
              rule: self.authentication == oldSelf.authentication
            - message: "tls can't be added or removed: brokers would not reach each other"
              rule: has(self.tls) == has(oldSelf.tls)
            - message: "zones can't change: disks stay in their zone"
              rule: "!has(self.storage) || (has(self.zones) ? has(oldSelf.zones) && self.zones == oldSelf.zones : !has(oldSelf.zones))"
            - message: >-
                anyone who reaches a listener could read and change everything; set
                authentication, or the listener's insecure
              rule: self.authentication || !has(self.listeners) || self.listeners.all(l, l.insecure)
            - message: each listener needs a name and a port of its own
              rule: "!has(self.listeners) || self.listeners.all(l, self.listeners.exists_one(o, o.name == l.name || o.port == l.port))"
            - message: the ports 8080, 9092 and 9093, and the names internal and brokers, are taken
              rule: "!has(self.listeners) || self.listeners.all(l, !(l.port in [8080, 9092, 9093]) && !(l.name in ['internal', 'brokers']))"
            - message: a listener of the type ClusterIP needs a host
              rule: "!has(self.listeners) || self.listeners.all(l, l.type != 'ClusterIP' || has(l.host))"
            - message: a listener's host needs {id}, since each broker must have an address of its own
              rule: "!has(self.listeners) || self.listeners.all(l, !has(l.host) || l.host.contains('{id}') || (l.type == 'NodePort' && !has(l.advertisedPort)))"
          status:
            nullable: true
            properties:
              bootstrap:
                description: Where clients in Kubernetes connect.
                nullable: true
                type: string
              clusterId:
                nullable: true
                type: string
              conditions:
                description: Ready, Available, Progressing and Stalled.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              formatLevel:
                format: int32
                nullable: true
                type: integer
              listeners:
                additionalProperties:
                  type: string
                description: Where clients of each listener connect. NODE stands for the address of any node.
                type: object
              observedGeneration:
                format: int64
                nullable: true
                type: integer
              readyReplicas:
                default: 0
                description: Brokers whose pod is ready.
                format: int32
                type: integer
              updatedReplicas:
                default: 0
                description: Brokers whose pod has the current spec.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: KlammCluster
        type: object
        x-kubernetes-validations:
        - message: "the name is part of the names of Services: up to 40 small letters, digits and dashes, beginning with a letter"
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: klammtopics.klamm.io
spec:
  group: klamm.io
  names:
    categories:
    - klamm
    kind: KlammTopic
    plural: klammtopics
    singular: klammtopic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.partitions
      name: Partitions
      type: integer
    - jsonPath: .status.replicas
      name: Replicas
      type: integer
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A topic of a KlammCluster.
        properties:
          spec:
            description: A topic of a KlammCluster.
            properties:
              cluster:
                description: The KlammCluster in this namespace.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              config:
                additionalProperties:
                  description: >-
                    IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                    YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                    This allows you to have, for example, a JSON field that can accept a name or number.
                  x-kubernetes-int-or-string: true
                default: {}
                description: >-
                  Kafka's topic configuration, such as retention.ms. Quote values that are not
                  integers.
                type: object
              deletionPolicy:
                default: Retain
                description: Whether the topic and its records stay when this resource is deleted.
                enum:
                - Retain
                - Delete
                type: string
              partitions:
                description: >-
                  It can only grow. Without it, a new topic gets the cluster's default and an
                  existing one stays as it is.
                format: int32
                maximum: 1000000.0
                minimum: 1.0
                nullable: true
                type: integer
              replicas:
                description: The replication factor; 2 gives three replicas. A change copies the topic.
                format: int32
                maximum: 9.0
                minimum: 1.0
                nullable: true
                type: integer
              topicName:
                description: The topic's name, if it is not that of this resource.
                maxLength: 249
                nullable: true
                pattern: ^[a-zA-Z0-9._-]+$
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: cluster can't change; create another KlammTopic
              rule: self.cluster == oldSelf.cluster
            - message: a topic can't be renamed; create another KlammTopic
              rule: "has(self.topicName) ? has(oldSelf.topicName) && self.topicName == oldSelf.topicName : !has(oldSelf.topicName)"
            - message: topicName can't be . or .., and names that begin with __ belong to the cluster
              rule: "!has(self.topicName) || !(self.topicName.startsWith('__') || self.topicName in ['.', '..'])"
            - message: set replicas in place of klamm.replication.factor
              rule: "!has(self.config) || !('klamm.replication.factor' in self.config)"
          status:
            nullable: true
            properties:
              conditions:
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              managedConfig:
                description: >-
                  The keys that the operator has set. Only these are reset when they leave
                  spec.config.
                items:
                  type: string
                type: array
              observedGeneration:
                format: int64
                nullable: true
                type: integer
              partitions:
                format: int32
                nullable: true
                type: integer
              replicas:
                description: The fewest replicas that a partition has.
                format: int32
                nullable: true
                type: integer
              topicName:
                description: The topic that this resource manages. Set once it has been ready.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KlammTopic
        type: object
        x-kubernetes-validations:
        - message: >-
            a topic's partitions can't be removed; spec.partitions must be at least
            status.partitions
          rule: "!has(self.spec.partitions) || !has(oldSelf.status) || !has(oldSelf.status.partitions) || self.spec.partitions >= oldSelf.status.partitions || has(oldSelf.spec.partitions) && self.spec.partitions >= oldSelf.spec.partitions"
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: klammusers.klamm.io
spec:
  group: klamm.io
  names:
    categories:
    - klamm
    kind: KlammUser
    plural: klammusers
    singular: klammuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.secretName
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A user of a KlammCluster, with its password, ACLs and quotas.
        properties:
          spec:
            description: A user of a KlammCluster.
            properties:
              acls:
                default: []
                description: All rules for this user. Others that name it are removed.
                items:
                  properties:
                    host:
                      default: "*"
                      description: The address from which the user connects.
                      maxLength: 45
                      type: string
                    name:
                      description: The resource's name, or * for all.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                    operations:
                      items:
                        enum:
                        - All
                        - Read
                        - Write
                        - Create
                        - Delete
                        - Alter
                        - Describe
                        - ClusterAction
                        - DescribeConfigs
                        - AlterConfigs
                        - IdempotentWrite
                        - CreateTokens
                        - DescribeTokens
                        - TwoPhaseCommit
                        type: string
                      maxItems: 14
                      minItems: 1
                      type: array
                    patternType:
                      default: Literal
                      enum:
                      - Literal
                      - Prefixed
                      type: string
                    permission:
                      default: Allow
                      enum:
                      - Allow
                      - Deny
                      type: string
                    resource:
                      enum:
                      - Topic
                      - Group
                      - TransactionalId
                      - Cluster
                      - DelegationToken
                      - User
                      type: string
                  required:
                  - operations
                  - resource
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      a rule needs a name, except for the resource Cluster, which takes neither name
                      nor patternType
                    rule: "self.resource == 'Cluster' ? !has(self.name) && self.patternType == 'Literal' : has(self.name)"
                  - message: "for a prefix, leave out the * and set patternType: Prefixed"
                    rule: "!has(self.name) || !self.name.endsWith('*') || self.name == '*' && self.patternType == 'Literal'"
                  - message: host is one IP address, or *
                    rule: self.host == '*' || isIP(self.host)
                  - message: >-
                      the operations on a Topic are All, Read, Write, Create, Delete, Alter,
                      Describe, DescribeConfigs and AlterConfigs
                    rule: >-
                      self.resource != 'Topic' || self.operations.all(o, o in ['All', 'Read',
                      'Write', 'Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs'])
                  - message: >-
                      the operations on a Group are All, Read, Delete, Describe, DescribeConfigs and
                      AlterConfigs
                    rule: >-
                      self.resource != 'Group' || self.operations.all(o, o in ['All', 'Read',
                      'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs'])
                  - message: the operations on a TransactionalId are All, Write, Describe and TwoPhaseCommit
                    rule: >-
                      self.resource != 'TransactionalId' || self.operations.all(o, o in ['All',
                      'Write', 'Describe', 'TwoPhaseCommit'])
                maxItems: 500
                type: array
              authentication:
                default: Password
                description: >-
                  Password is for SCRAM and PLAIN. External is for a user with a certificate or a
                  token, who only gets ACLs and quotas.
                enum:
                - Password
                - External
                type: string
              cluster:
                description: The KlammCluster in this namespace.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              password:
                description: >-
                  Where the password is. By default it is generated into a Secret with this
                  resource's name.
                nullable: true
                properties:
                  rotation:
                    description: Any text, such as a date. Each new value generates a new password.
                    maxLength: 100
                    minLength: 1
                    nullable: true
                    type: string
                  secretKeyRef:
                    description: Your own Secret, which the operator only reads.
                    nullable: true
                    properties:
                      key:
                        maxLength: 253
                        pattern: ^[-._a-zA-Z0-9]+$
                        type: string
                      name:
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  secretName:
                    description: The Secret for a generated password.
                    maxLength: 253
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: >-
                    secretName and rotation are for a generated password; with secretKeyRef, change
                    your own Secret
                  rule: "!has(self.secretKeyRef) || !(has(self.secretName) || has(self.rotation))"
              quotas:
                description: Limits on each broker. What is left out is not limited.
                nullable: true
                properties:
                  consumerByteRate:
                    description: Bytes a second that are fetched.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  controllerMutationRate:
                    description: Partitions a second that are created or deleted.
                    format: double
                    minimum: 0.001
                    nullable: true
                    type: number
                  producerByteRate:
                    description: Bytes a second that are produced.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  requestPercentage:
                    description: Work, in percent of a processor.
                    format: double
                    minimum: 0.001
                    nullable: true
                    type: number
                type: object
              userName:
                description: The user's name, if it is not that of this resource. Without the prefix User:.
                maxLength: 255
                nullable: true
                pattern: ^[^\x00-\x1f\x7f]+$
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: cluster can't change; create another KlammUser
              rule: self.cluster == oldSelf.cluster
            - message: a user can't be renamed; create another KlammUser
              rule: "has(self.userName) ? has(oldSelf.userName) && self.userName == oldSelf.userName : !has(oldSelf.userName)"
            - message: "a user with authentication: External has no password"
              rule: self.authentication != 'External' || !has(self.password)
          status:
            nullable: true
            properties:
              conditions:
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              observedGeneration:
                format: int64
                nullable: true
                type: integer
              secretName:
                description: The Secret whose password the cluster has.
                nullable: true
                type: string
              secretVersion:
                description: The resourceVersion of that Secret, and the key.
                nullable: true
                type: string
              userName:
                description: The user that this resource manages. Set once it has been ready.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KlammUser
        type: object
        x-kubernetes-validations:
        - message: klamm-admin is the operator's own user; choose another name
          rule: "(has(self.spec.userName) ? self.spec.userName : self.metadata.name) != 'klamm-admin'"
        - message: "userName is one user's name, without the prefix User:"
          rule: "!((has(self.spec.userName) ? self.spec.userName : self.metadata.name) in ['*', '.', '..']) && !(has(self.spec.userName) ? self.spec.userName : self.metadata.name).startsWith('User:')"
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: klammroles.klamm.io
spec:
  group: klamm.io
  names:
    categories:
    - klamm
    kind: KlammRole
    plural: klammroles
    singular: klammrole
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A role in a KlammCluster, with its members, ACLs and quotas.
        properties:
          spec:
            description: A role in a KlammCluster.
            properties:
              acls:
                default: []
                description: All rules for this role. Others that name it are removed.
                items:
                  properties:
                    host:
                      default: "*"
                      description: The address from which the user connects.
                      maxLength: 45
                      type: string
                    name:
                      description: The resource's name, or * for all.
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                    operations:
                      items:
                        enum:
                        - All
                        - Read
                        - Write
                        - Create
                        - Delete
                        - Alter
                        - Describe
                        - ClusterAction
                        - DescribeConfigs
                        - AlterConfigs
                        - IdempotentWrite
                        - CreateTokens
                        - DescribeTokens
                        - TwoPhaseCommit
                        type: string
                      maxItems: 14
                      minItems: 1
                      type: array
                    patternType:
                      default: Literal
                      enum:
                      - Literal
                      - Prefixed
                      type: string
                    permission:
                      default: Allow
                      enum:
                      - Allow
                      - Deny
                      type: string
                    resource:
                      enum:
                      - Topic
                      - Group
                      - TransactionalId
                      - Cluster
                      - DelegationToken
                      - User
                      type: string
                  required:
                  - operations
                  - resource
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      a rule needs a name, except for the resource Cluster, which takes neither name
                      nor patternType
                    rule: "self.resource == 'Cluster' ? !has(self.name) && self.patternType == 'Literal' : has(self.name)"
                  - message: "for a prefix, leave out the * and set patternType: Prefixed"
                    rule: "!has(self.name) || !self.name.endsWith('*') || self.name == '*' && self.patternType == 'Literal'"
                  - message: host is one IP address, or *
                    rule: self.host == '*' || isIP(self.host)
                  - message: >-
                      the operations on a Topic are All, Read, Write, Create, Delete, Alter,
                      Describe, DescribeConfigs and AlterConfigs
                    rule: >-
                      self.resource != 'Topic' || self.operations.all(o, o in ['All', 'Read',
                      'Write', 'Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs'])
                  - message: >-
                      the operations on a Group are All, Read, Delete, Describe, DescribeConfigs and
                      AlterConfigs
                    rule: >-
                      self.resource != 'Group' || self.operations.all(o, o in ['All', 'Read',
                      'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs'])
                  - message: the operations on a TransactionalId are All, Write, Describe and TwoPhaseCommit
                    rule: >-
                      self.resource != 'TransactionalId' || self.operations.all(o, o in ['All',
                      'Write', 'Describe', 'TwoPhaseCommit'])
                maxItems: 500
                type: array
              cluster:
                description: The KlammCluster in this namespace.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              members:
                default: []
                description: All members, each as User:NAME or Group:NAME. Others are removed.
                items:
                  maxLength: 1000
                  pattern: ^(User|Group):([^*\x00-\x1f\x7f]|[^\x00-\x1f\x7f]{2,})$
                  type: string
                maxItems: 1000
                type: array
              quotas:
                description: Limits on each broker, shared by the members that have no quota of their own.
                nullable: true
                properties:
                  consumerByteRate:
                    description: Bytes a second that are fetched.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  controllerMutationRate:
                    description: Partitions a second that are created or deleted.
                    format: double
                    minimum: 0.001
                    nullable: true
                    type: number
                  producerByteRate:
                    description: Bytes a second that are produced.
                    format: int64
                    maximum: 1000000000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  requestPercentage:
                    description: Work, in percent of a processor.
                    format: double
                    minimum: 0.001
                    nullable: true
                    type: number
                type: object
              roleName:
                description: The role's name, if it is not that of this resource. Without the prefix Role:.
                maxLength: 249
                nullable: true
                pattern: ^[-._a-zA-Z0-9]+$
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: cluster can't change; create another KlammRole
              rule: self.cluster == oldSelf.cluster
            - message: a role can't be renamed; create another KlammRole
              rule: "has(self.roleName) ? has(oldSelf.roleName) && self.roleName == oldSelf.roleName : !has(oldSelf.roleName)"
          status:
            nullable: true
            properties:
              conditions:
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              observedGeneration:
                format: int64
                nullable: true
                type: integer
              roleName:
                description: The role that this resource manages. Set once it has been ready.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: KlammRole
        type: object
        x-kubernetes-validations:
        - message: a role's name has at most 249 characters, and is neither . nor ..
          rule: "has(self.spec.roleName) ? !(self.spec.roleName in ['.', '..']) : size(self.metadata.name) <= 249"
    served: true
    storage: true
    subresources:
      status: {}
