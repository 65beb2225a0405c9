/**
 * `npm run sim -- gossip`: the overlay's production machines in large worlds (sim/gossip/README.md).
 *   --study NAME   graph, crash, trees, admission or knee
 *   --seeds N      of `graph`: N seeds from --seed on
 *   --json         a line of JSON for each row, in place of a table
 *   --plot FILE    of `crash` and `admission`: writes the plot as SVG
 */
import { writeFileSync } from 'node:fs'
import { readFlags, exitWithError, integerFlag, choiceFlag } from '#tools/lib/flags.ts'
import { svgOf } from './plot.ts'
import { type Row, STUDIES } from './studies.ts'

/** With fewer nodes, the largest crash would leave no survivor. */
const NODES_MIN = 20

export function runGossip(args: readonly string[]): void {
  const text = { type: 'string' } as const
  const flags = readFlags(
    'sim gossip',
    { study: text, nodes: text, seed: text, seeds: text, plot: text, json: { type: 'boolean' } },
    args,
  )
  const study =
    STUDIES[choiceFlag(flags, 'study', Object.keys(STUDIES) as (keyof typeof STUDIES)[]) ?? 'graph']
  if (flags.seeds !== undefined && study !== STUDIES.graph)
    exitWithError('--seeds', 'this study supports only a single --seed')
  const { rows, plot } = study.run({
    nodes: integerFlag(flags, 'nodes', study.nodes, NODES_MIN),
    seed: integerFlag(flags, 'seed', 1, 0),
    seeds: integerFlag(flags, 'seeds', 1),
  })
  const lines = flags.json
    ? rows.map((row) => JSON.stringify(row, (_, value) => rounded(value)))
    : tableOf(rows)
  console.log(lines.join('\n'))
  if (flags.plot !== undefined)
    writeFileSync(flags.plot, svgOf(plot ?? exitWithError('--plot', 'this study has no plot')))
}

function tableOf(rows: readonly Row[]): string[] {
  const names = Object.keys(rows[0] ?? {})
  const cells = rows.map((row) => names.map((name) => rounded(row[name] ?? '')))
  return [names, names.map(() => '---'), ...cells].map((line) => `| ${line.join(' | ')} |`)
}

function rounded(value: unknown): unknown {
  return typeof value === 'number' && !Number.isInteger(value) ? Number(value.toPrecision(4)) : value
}
