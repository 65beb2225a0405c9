/**
 * A short run of `npm run differential`: geth and a cluster must return the same responses to random requests
 * at the same block.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { SUITE } from '#test/conformance/suite-handler.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import {
  type JudgedCluster,
  exitLogs,
  startJudgedCluster,
  startJudgedSuite,
} from '#test/differential/chain.ts'
import { compareEnvelopes } from '#test/differential/envelopes.ts'
import { runMatrix } from '#test/differential/matrix/run.ts'
import { type SetupName, SETUPS } from '#test/differential/matrix/setups.ts'
import { overriddenRequest } from '#test/differential/overridden-states.ts'
import { runDifferential } from '#test/differential/run.ts'
import { compareStackEdges, WITH_IMMEDIATES } from '#test/differential/stack-edges.ts'
import { compareTraceEdges } from '#test/differential/trace-edges.ts'

const REQUESTS = sized(600, 2_000)
const MATRIX_REQUESTS = sized(300, 1_000)
const OVERRIDDEN_REQUESTS = sized(400, 2_000)
const BLOCKS = 45
const SUITE_REQUESTS = sized(400, 1_000)

async function assertMatchesGeth(
  { urls, facts, processes, stop }: JudgedCluster,
  requests: number,
  instructions: readonly string[] = [],
): Promise<void> {
  try {
    assert.deepEqual((await compareStackEdges(urls, instructions)).differences, [])
    assert.deepEqual((await compareTraceEdges(urls)).differences, [])
    const lines: string[] = []
    assert.equal(await compareEnvelopes(urls, (line) => lines.push(line)), 0, lines.join('\n'))
    const report = await runDifferential({ requests, seed: 'test', urls, facts }, (line) => lines.push(line))
    assert.equal(report.different, 0, lines.join('\n'))
    const allowed = [...report.allowed.values()].reduce((sum, count) => sum + count, 0)
    assert.ok(allowed < requests / 10, `${allowed} of ${requests} are known deviations`)

    const overridden = await runDifferential(
      { requests: OVERRIDDEN_REQUESTS, seed: 'test', draw: overriddenRequest, urls, facts },
      (line) => lines.push(line),
    )
    assert.equal(overridden.different, 0, lines.join('\n'))
  } catch (error) {
    throw new Error(`${String(error)}\n${exitLogs(processes)}`, { cause: error })
  } finally {
    await stop()
  }
}

for (const fork of ['osaka', 'amsterdam'] as const)
  test(
    `responses to random valid and invalid requests match geth’s on ${fork}`,
    {
      ...needs('geth'),
      timeout: scaled(400_000),
    },
    async () =>
      assertMatchesGeth(
        await startJudgedCluster({ seed: 'test', blocks: BLOCKS, fork }),
        REQUESTS,
        fork === 'amsterdam' ? WITH_IMMEDIATES : [],
      ),
  )

test(
  'responses to random requests match geth’s on a chain with all forks',
  {
    ...needs('geth', 'execution-apis'),
    ...FULL_SIZE_ONLY,
    timeout: scaled(400_000),
  },
  async () => assertMatchesGeth(await startJudgedSuite(SUITE), SUITE_REQUESTS),
)

for (const [node, setup] of [
  ['default', 'block-history'],
  ['provider', 'on-demand'],
] as const)
  test(`requests and sequences through an attached gateway match a geth on ${node} flags`, {
    ...needs('geth'),
    timeout: scaled(sized(400_000, 1_200_000)),
  }, async () => {
    const setups = sized([setup], Object.keys(SETUPS) as SetupName[])
    const requests = MATRIX_REQUESTS * setups.length
    const lines: string[] = []
    const report = await runMatrix(
      { requests, sequences: 2, seed: 'test', fork: 'osaka', nodes: [node], setups },
      (line) => lines.push(line),
    )
    assert.equal(report.different, 0, lines.join('\n'))
    assert.ok(report.requested > requests, 'the sequences sent no request')
  })
