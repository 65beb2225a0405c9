/** All metrics that the code declares, read from the declarations themselves, and a check of the names in an expression of Prometheus. */
import { globSync, readFileSync } from 'node:fs'
import { REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { MASTER_CONDITIONS } from '#master/metrics.ts'

export interface Metric {
  readonly name: string
  readonly kind: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  /** Each label with its values; none where they come from a table. */
  readonly labels: Readonly<Record<string, readonly string[]>>
}

const DECLARATION =
  /\.(counter|gauge|histogram)\(\s*'(drover_[^']+)',\s*(['"`])((?:(?!\3).)*)\3(?:,\s*\{([^}]*)\})?/g
const LABEL = /(\w+): (?:\[((?:\s*'[^']*',?)+)\s*\])?/g
const SOURCES = /\.(test|contract)\.ts$|\/testing\/|\/gen\//

/** By name. */
export function declaredMetrics(): readonly Metric[] {
  const files = globSync('src/**/*.ts').filter((file) => !SOURCES.test(file))
  const found = files.flatMap((file) =>
    [...readFileSync(file, 'utf8').matchAll(DECLARATION)].map(
      ([, kind, name = '', , help = '', labels = '']): readonly [string, Metric] => [
        name,
        { name, kind: kind as Metric['kind'], help, labels: labelsIn(labels) },
      ],
    ),
  )
  return [...new Map(found).values()].sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** `reason: ['long', 'alone']` */
function labelsIn(text: string): Metric['labels'] {
  const pairs = [...text.matchAll(LABEL)].map(([, name = '', values = '']) => {
    return [name, [...values.matchAll(/'([^']*)'/g)].map(([, value = '']) => value)] as const
  })
  return Object.fromEntries(pairs)
}

/** Labels that a scrape adds, and the bound of a bucket. */
const OTHER_LABELS = ['cluster', 'job', 'instance', 'le']
const CONDITIONS: Readonly<Record<string, readonly string[]>> = {
  drover_gateway_condition: GATEWAY_CONDITIONS,
  drover_master_condition: MASTER_CONDITIONS,
  drover_replica_condition: REPLICA_CONDITIONS,
}
const SERIES = /\b(drover_\w+)(?:\{([^}]*)\})?/g
const MATCHER = /(\w+)(=~|!~|!=|=)"([^"]*)"/g

/** What is wrong with the names in an expression, or in a text with expressions: each metric, label and value must exist. */
export function unknownNames(text: string, declared: readonly Metric[]): readonly string[] {
  return [...text.matchAll(SERIES)].flatMap(([, name = '', matchers = '']) => {
    const metric = declared.find((each) => seriesOf(each).includes(name))
    if (metric === undefined) return `there is no metric ${name}`
    return [...matchers.matchAll(MATCHER)].flatMap(([, label = '', operator, text = '']) => {
      if (OTHER_LABELS.includes(label)) return []
      const values = CONDITIONS[metric.name] ?? metric.labels[label]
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
