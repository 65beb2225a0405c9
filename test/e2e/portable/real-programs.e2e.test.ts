/**
 * Real programs do their usual work at a cluster without rules. Most of their calls and estimates must stay off the
 * node, and those must equal geth's. Each program gets a new cluster, and its calls count from the first.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import { needs, PROGRAMS } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { runAlto } from './real-programs/alto.ts'
import { type Chain, OWNER, startChain } from './real-programs/chain.ts'
import { assertEqualsNode, type Execution, recordExecutions } from './real-programs/executions.ts'

const LOCAL_SHARE_MIN = 0.9
const RUN_MS_MAX = scaled(300_000)

interface Program {
  readonly name: string
  /** A run with fewer calls has not done its work. */
  readonly callsMin: number
  run(chain: Chain, url: string): Promise<unknown>
}

const CASES: readonly Program[] = [
  { name: 'alto', callsMin: 60, run: runAlto },
  { name: 'multicall.py', callsMin: 20, run: pythonScript('portfolios.py', 'multicall') },
  { name: 'safe-eth-py', callsMin: 150, run: pythonScript('safes.py', 'safe-eth-py') },
]

for (const { name, callsMin, run } of CASES)
  test(`${name} keeps 90 % of its calls off a node without rules, with geth's results`, {
    ...needs('geth', 'programs'),
    timeout: 2 * RUN_MS_MAX,
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const chain = await startChain(stack)

    const executions = await chain.whileMining(() =>
      recordExecutions(chain.gateway, (url) => run(chain, url)),
    )
    const local = executions.filter(({ isForwarded }) => !isForwarded)
    const summary = `${local.length} of ${executions.length} calls stayed off the node`
    t.diagnostic(summary)
    for (const [route, { length }] of Map.groupBy(executions, routeOf)) t.diagnostic(`${length} × ${route}`)

    for (const execution of local) await assertEqualsNode(execution, chain.node)
    assert.ok(executions.length >= callsMin, summary)
    assert.ok(local.length >= LOCAL_SHARE_MIN * executions.length, summary)
  })

/** Returns a program that runs a script of real-programs/ with the Python packages in the directory `packages`. */
function pythonScript(script: string, packages: string): Program['run'] {
  return ({ contracts }, url) => {
    const task = JSON.stringify({ url, key: OWNER.key, ...contracts })
    return promisify(execFile)('python3', [join(import.meta.dirname, 'real-programs', script), task], {
      env: { ...process.env, PYTHONPATH: join(PROGRAMS, packages) },
      timeout: RUN_MS_MAX,
    })
  }
}

/** Names a call's method, and says why it was forwarded if it was. */
function routeOf({ method, isForwarded, explanation }: Execution): string {
  if (!isForwarded) return `${method}, local`

  // Leave out the choice of a replica, whose load and round trip differ for each call.
  const steps = explanation.split('; ').filter((step) => !step.startsWith('sent to '))
  return `${method}, ${steps.join('; ')}`
}
