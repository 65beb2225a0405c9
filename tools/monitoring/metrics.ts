/** Extracts the metric declarations from the source, and checks PromQL expressions against them. */
import { globSync, readFileSync } from 'node:fs'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { GOSSIP_CONDITIONS } from '#cluster/gossip/metrics.ts'
import { MASTER_CONDITIONS } from '#master/metrics.ts'

export interface Metric {
  readonly name: string
  readonly kind: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  /** The values of each label, or an empty list if they come from a table in the code. */
  readonly labels: Readonly<Record<string, readonly string[]>>
}

type Role = 'replica' | 'master' | 'gateway' | 'gossip'

const ROLE_CONDITIONS: Readonly<Record<Role, readonly ConditionCode[]>> = {
  replica: REPLICA_CONDITIONS,
  master: MASTER_CONDITIONS,
  gateway: GATEWAY_CONDITIONS,
  gossip: GOSSIP_CONDITIONS,
}

/** Lists the roles whose `drover_<role>_condition` gauge reports this condition. */
export function rolesWith(code: string): readonly Role[] {
  const roles = Object.keys(ROLE_CONDITIONS) as Role[]
  return roles.filter((role) => ROLE_CONDITIONS[role].includes(code as ConditionCode))
}

const DECLARATION =
  /\.(counter|collectedCounter|gauge|additiveGauge|histogram)\(\s*'(drover_[^']+)',\s*(['"`])((?:(?!\3).)*)\3(?:,\s*[A-Z_]+)?(?:,\s*\{([^}]*)\})?/g
const KINDS: Readonly<Record<string, Metric['kind']>> = {
  additiveGauge: 'gauge',
  collectedCounter: 'counter',
}
const LABEL = /(\w+): (?:\[((?:\s*'[^']*',?)+)\s*\])?/g
const EXCLUDED = /\.(test|contract)\.ts$|\/testing\/|\/gen\//

/** Lists the declared metrics, sorted by name. */
export function declaredMetrics(): readonly Metric[] {
  const files = globSync('src/**/*.ts').filter((file) => !EXCLUDED.test(file))
  const found = files.flatMap((file) =>
    [...readFileSync(file, 'utf8').matchAll(DECLARATION)].map(
      ([, kind = '', name = '', , help = '', labels = '']): readonly [string, Metric] => [
        name,
        {
          name,
          kind: KINDS[kind] ?? (kind as Metric['kind']),
          help,
          labels: labelsIn(labels),
        },
      ],
    ),
  )
  return [...new Map(found).values()].sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** Parses the label sets of a declaration, such as `outcome: ['hit', 'miss']`. */
function labelsIn(text: string): Metric['labels'] {
  const pairs = [...text.matchAll(LABEL)].map(([, name = '', values = '']) => {
    return [name, [...values.matchAll(/'([^']*)'/g)].map(([, value = '']) => value)] as const
  })
  return Object.fromEntries(pairs)
}

/** Labels that a scrape adds, and the bound of a bucket. */
const OTHER_LABELS = ['cluster', 'job', 'instance', 'le']
const CONDITION_CODES = new Map<string, readonly string[]>(
  Object.entries(ROLE_CONDITIONS).map(([role, codes]) => [`drover_${role}_condition`, codes]),
)
const SERIES = /\b(drover_\w+)(?:\{([^}]*)\})?/g
const MATCHER = /(\w+)(=~|!~|!=|=)"([^"]*)"/g

/** Reports each undeclared metric, label or label value in a text that contains PromQL. */
export function unknownNames(text: string, declared: readonly Metric[]): readonly string[] {
  return [...text.matchAll(SERIES)].flatMap(([, name = '', matchers = '']) => {
    const metric = declared.find((each) => seriesOf(each).includes(name))
    if (metric === undefined) return `there is no metric ${name}`
    return [...matchers.matchAll(MATCHER)].flatMap(([, label = '', operator, text = '']) => {
      if (OTHER_LABELS.includes(label)) return []
      const values = CONDITION_CODES.get(metric.name) ?? metric.labels[label]
      if (metric.labels[label] === undefined || values === undefined) return `${name} has no label ${label}`
      const wanted = operator?.endsWith('~') ? text.split('|') : [text]
      const isListed = (value: string): boolean => values.length === 0 || values.includes(value)
      return wanted.flatMap((value) => (isListed(value) ? [] : `${name} has no ${label} "${value}"`))
    })
  })
}

function seriesOf({ name, kind }: Metric): readonly string[] {
  return kind === 'histogram' ? ['bucket', 'sum', 'count'].map((part) => `${name}_${part}`) : [name]
}
