/** `drover compare`: sends the same requests to a node and a gateway, and reports how their responses differ. */
import { defineCommand, rejectFlagsWithout } from '#cli/command.ts'
import { compareOptions, type Run, runComparison } from './run.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { adviseOnPortableCalls } from './portable-trial.ts'
import { renderRun, verdictOf } from './report.ts'

/**
 * The number of calls that a run must compare before it recommends `--trust-rules-at`. Such a run begins with
 * 536 test calls (`ruleProbes`: 256 opcodes + 28 precompile addresses × 10 input sizes), so it reaches this
 * number even if a few of them are skipped.
 */
const EVIDENCE_CALLS_MIN = 500

export const compareCommand = defineCommand({
  name: 'compare',
  description:
    'Sends the same reads to a node and a gateway at the same block, and compares the responses that Drover produced itself. With --file, it also forecasts the share of that traffic that leaves the node, and the cores that it needs, also at a node on this machine. Where portable calls are not enabled, it tries them, and says whether to enable them. Exits with 1 if the gateway differs or refuses, or if nothing could be compared.',
  examples: [
    'drover compare --client ipc:/tmp/geth.ipc --gateway http://127.0.0.1:8545',
    'drover compare --client http://node:8545 --gateway http://gateway:8545 \\\n    --file requests.jsonl --requests 100000 --rate 2000',
  ],
  featured: [
    'client',
    'gateway',
    'api-key',
    'file',
    'rate',
    'requests',
    'concurrency',
    'timeout',
    'send-transactions',
    'untrusted-rules',
    'summary',
    'json',
  ],
  options: compareOptions,
  async run({ values, origins }) {
    rejectFlagsWithout('--file', values.path !== undefined, {
      options: { rate: compareOptions.rate },
      origins,
    })
    installPrebuiltWasm() // judging a refused simulation needs the hash functions in WebAssembly

    const run = await runComparison(values)
    const { ok, text } = verdictOf(run)
    const trust = values.untrustedRules ? adviseOnTrust(run) : undefined
    const advice = [trust?.advice, run.portableCalls && adviseOnPortableCalls(run.portableCalls)]
    const notes = [...run.notes, ...advice.filter((note) => note !== undefined)]

    const { requests, firstBlock, forecast, portableCalls, summary } = run
    const trustRulesAt = trust?.block
    const json = {
      ok,
      verdict: text,
      requests,
      firstBlock,
      trustRulesAt,
      notes,
      forecast,
      portableCalls,
      ...summary,
    }
    const detail = values.showsSummary ? 'full' : 'brief'
    const output = values.json ? JSON.stringify(json, null, 2) : renderRun({ ...run, notes }, detail)
    process.stdout.write(`${output}\n`)
    process.exitCode = ok ? 0 : 1
  },
})

/**
 * Returns advice on `--trust-rules-at`, the flag that lets replicas run calls under the nearest rules, and
 * the block to set it to. The flag is recommended only if the run has passed and has compared at least
 * `EVIDENCE_CALLS_MIN` calls. Otherwise the block is null.
 */
function adviseOnTrust(run: Run): { readonly block: number | null; readonly advice: string } {
  const { same, known, different } = run.summary.total
  if (different > 0)
    return {
      block: null,
      advice: "The nearest rules differ from the node's. Do not set --trust-rules-at: upgrade drover.",
    }

  if (!verdictOf(run).ok || same + known < EVIDENCE_CALLS_MIN)
    return {
      block: null,
      advice: `This run is inconclusive: it must compare at least ${EVIDENCE_CALLS_MIN} calls, and the gateway must refuse none. Do not set --trust-rules-at yet.`,
    }

  return {
    block: run.firstBlock,
    advice: `The nearest rules gave the node's results. If \`drover status\` shows that they also match blocks, restart the masters with --trust-rules-at ${run.firstBlock}.`,
  }
}
