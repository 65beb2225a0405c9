/** Generates the JSON schema of the Helm chart's values, with which Helm refuses unknown keys and wrong types. */
import { renderSchema } from '#service/cluster-file/schema.ts'

const TEXT = { type: 'string' }
const NAME = { type: 'string', minLength: 1 }
const SWITCH = { type: 'boolean' }
const TEXTS = { type: 'object', additionalProperties: TEXT }
const QUANTITY = { type: ['string', 'number'], pattern: String.raw`^\d+(\.\d+)?(m|k|[MGTP]|[KMGTP]i)?$` }
const QUANTITIES = { type: 'object', additionalProperties: QUANTITY }
/** An object of Kubernetes' own, which the API server checks. */
const OBJECT = { type: 'object' }
const OBJECTS = { type: 'array', items: OBJECT }
const VOLUME = mapping({ size: QUANTITY, storageClass: TEXT, dataSource: OBJECT })
const MOUNTS = { extraVolumes: OBJECTS, extraVolumeMounts: OBJECTS }
const POD = {
  resources: mapping({ requests: QUANTITIES, limits: QUANTITIES }),
  nodeSelector: TEXTS,
  tolerations: OBJECTS,
  affinity: OBJECT,
  topologySpreadConstraints: OBJECTS,
  priorityClassName: TEXT,
  podAnnotations: TEXTS,
  ...MOUNTS,
}

/** Returns the text of values.schema.json. `config` has the schema of the cluster file, without its descriptions. */
export function renderValuesSchema(): string {
  const { $schema, definitions, properties } = JSON.parse(renderSchema(), (key, value) =>
    key === 'description' ? undefined : value,
  )
  const values = {
    image: mapping(
      {
        repository: NAME,
        tag: { type: ['string', 'integer'] },
        pullPolicy: { enum: ['Always', 'IfNotPresent', 'Never'] },
        pullSecrets: OBJECTS,
      },
      'repository',
    ),
    allowDowntime: SWITCH,
    existingSecret: NAME,
    existingTlsSecret: TEXT,
    config: mapping(properties, 'chain'),
    env: OBJECTS,
    envFrom: OBJECTS,
    ...MOUNTS,
    serviceAccountName: TEXT,
    master: mapping({ ...POD, count: integer(1), persistence: VOLUME }, 'count'),
    replica: mapping({ ...POD, ...scaling(1, 2), persistence: VOLUME, basePersistence: VOLUME }),
    onDemand: mapping({ ...POD, ...scaling(0, 1) }),
    gateway: mapping({
      ...POD,
      ...scaling(0, 2),
      count: { type: ['integer', 'null', 'string'], minimum: 0, pattern: '^auto$' },
      inReplicas: SWITCH,
      persistence: VOLUME,
    }),
    snapshots: mapping({ ...POD, dedicated: SWITCH }, 'dedicated'),
    service: mapping(
      {
        type: { enum: ['ClusterIP', 'NodePort', 'LoadBalancer'] },
        port: { ...integer(1), maximum: 65_535 },
        annotations: TEXTS,
      },
      'type',
      'port',
    ),
    networkPolicy: mapping({ enabled: SWITCH, callers: OBJECTS, monitoring: OBJECTS }),
    serviceMonitor: mapping({ enabled: SWITCH, interval: NAME, labels: TEXTS }),
    // Helm passes it to a subchart.
    global: OBJECT,
  }
  const required = ['image', 'existingSecret', 'config', 'master', 'replica', 'onDemand', 'gateway']
  const schema = { $schema, ...mapping(values, ...required), definitions }
  return `${renderJson(schema, '')}\n`
}

function mapping(properties: object, ...required: readonly string[]): object {
  return { type: 'object', properties, ...(required.length > 0 && { required }), additionalProperties: false }
}

function integer(minimum: number): object {
  return { type: 'integer', minimum }
}

function scaling(countMin: number, autoscaledMin: number): object {
  return {
    count: { type: ['integer', 'null'], minimum: countMin },
    autoscaling: mapping({
      enabled: SWITCH,
      minReplicas: integer(autoscaledMin),
      maxReplicas: integer(autoscaledMin),
      targetCPUUtilizationPercentage: integer(1),
      behavior: OBJECT,
    }),
  }
}

/** Gives each key one line, which keeps the file short and its diffs readable. */
function renderJson(value: unknown, indent: string, name = ''): string {
  const line = JSON.stringify(value)
  if (name !== 'properties' && !line.includes('"properties":')) return line
  const entries = Object.entries(value as object).map(
    ([key, inner]) => `${indent}  "${key}": ${renderJson(inner, `${indent}  `, key)}`,
  )
  return `{\n${entries.join(',\n')}\n${indent}}`
}
