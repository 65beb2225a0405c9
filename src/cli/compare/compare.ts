/** `drover compare`: sends the same requests to a node and a gateway, and reports how their responses differ. */
import { defineCommand } from '#cli/command.ts'
import { compareOptions, runComparison } from './run.ts'
import { installCommittedWasm } from '#service/runtime/wasm.ts'
import { renderSummary } from './report.ts'

/** Nearly all of `ruleProbes`. */
const EVIDENCE_CALLS_MIN = 500

export const compareCommand = defineCommand({
  name: 'compare',
  description:
    'Sends the same requests to a node and a gateway at the same block, and prints differences, refusals and latency by method, and what it did not compare. Only reads are sent. Exits with 1 if the gateway differs or refuses, or if nothing could be compared.',
  examples: [
    'drover compare --client ipc:/tmp/geth.ipc --gateway http://127.0.0.1:8545',
    'drover compare --client http://node:8545 --gateway http://gateway:8545 \\\n    --file requests.jsonl --requests 100000',
  ],
  featured: [
    'client',
    'gateway',
    'api-key',
    'file',
    'requests',
    'concurrency',
    'timeout',
    'send-transactions',
    'untrusted-rules',
    'json',
  ],
  options: compareOptions,
  async run({ values }) {
    installCommittedWasm() // judging a refused simulation needs its hash functions
    const { summary, notes, ...run } = await runComparison(values)
    const { same, different, refused, known } = summary.total
    if (same + different + refused + known === 0) notes.push('No call could be compared.')
    const ok = same + known > 0 && different + refused === 0 && !run.isAborted
    const mayTrust = values.untrustedRules && ok && same + known >= EVIDENCE_CALLS_MIN
    if (values.untrustedRules)
      notes.push(
        mayTrust
          ? `The nearest rules gave the node's results. If \`drover status\` shows that they also match blocks, restart the masters with --trust-rules-at ${run.firstBlock}.`
          : different > 0
            ? "The nearest rules differ from the node's. Do not set --trust-rules-at: upgrade drover."
            : `This run is inconclusive: it must compare at least ${EVIDENCE_CALLS_MIN} calls, and the gateway must refuse none. Do not set --trust-rules-at yet.`,
      )
    const trust = values.untrustedRules && { trustRulesAt: mayTrust ? run.firstBlock : null }
    const title = `Compared ${run.requests} requests, from block ${run.firstBlock} on.`
    process.stdout.write(
      values.json
        ? `${JSON.stringify({ ok, requests: run.requests, firstBlock: run.firstBlock, ...trust, notes, ...summary }, null, 2)}\n`
        : `${[title, '', renderSummary(summary), ...notes].join('\n')}\n`,
    )
    process.exitCode = ok ? 0 : 1
  },
})
