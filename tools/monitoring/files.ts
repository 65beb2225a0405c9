/** The files for Prometheus and Grafana in deploy/. A name of a metric, label or value that the code does not declare is an error. */
import { renderYaml } from '#tools/yaml.ts'
import { alerts, JOBS, SEVERITIES } from './alerts.ts'
import { board, expressionsOf } from './board.ts'
import { declaredMetrics, type Metric, unknownNames } from './metrics.ts'

const RULES_FILE = 'drover.rules.yml'
const BOARD_FILE = 'drover.json'
const BY = '# Written by tools/deploy.ts.'

/** By path in deploy/. @param targets addresses of each job @throws where an expression names what does not exist */
export function monitoringFiles(
  cluster: string,
  targets: Readonly<Record<Exclude<keyof typeof JOBS, 'feedHost'>, readonly string[]>>,
): Readonly<Record<string, string>> {
  const metrics = declaredMetrics()
  const panels = board(metrics)
  check(`grafana/${BOARD_FILE}`, expressionsOf(panels.panels), metrics)
  const texts = alerts().flatMap(({ expression, title, text }) => [expression, title, text])
  check(`prometheus/${RULES_FILE}`, texts, metrics)
  return {
    [`prometheus/${RULES_FILE}`]: `${BY} Each alert says what the page of drover dashboard says.\n${yaml(rules())}`,
    'prometheus/prometheus.yml': `${BY} Adapt the targets. The names of the jobs are those of the rules; a feed host has the job ${JOBS.feedHost}.\n${yaml(scrapes(cluster, targets))}`,
    [`grafana/${BOARD_FILE}`]: `${JSON.stringify(panels, null, 1)}\n`,
  }
}

function check(file: string, texts: readonly string[], metrics: readonly Metric[]): void {
  const wrong = texts.flatMap((text) => unknownNames(text, metrics))
  if (wrong.length > 0) throw new Error(`deploy/${file}: ${[...new Set(wrong)].join('; ')}`)
}

function yaml(value: unknown): string {
  return renderYaml(value, { lineWidth: 0 })
}

function rules(): unknown {
  const all = alerts().map(({ name, expression, for: held, level, title, text }) => ({
    ...{ alert: name, expr: expression, for: held, labels: { severity: SEVERITIES[level] } },
    annotations: { summary: title, description: text },
  }))
  return { groups: [{ name: 'drover', rules: all }] }
}

function scrapes(cluster: string, targets: Readonly<Record<string, readonly string[]>>): unknown {
  return {
    global: { scrape_interval: '5s', evaluation_interval: '5s' },
    rule_files: [RULES_FILE],
    scrape_configs: Object.entries(targets).map(([role, addresses]) => ({
      job_name: JOBS[role as keyof typeof JOBS],
      static_configs: [{ targets: addresses, labels: { cluster } }],
    })),
  }
}
