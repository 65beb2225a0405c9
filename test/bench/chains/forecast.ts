/** Compares the disk growth that `drover doctor` forecasts for a node's blocks with what they have added. */
import { SEALED_SHARE } from '#cli/doctor/sizing.ts'
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import type { Sizing } from '#cli/doctor/sizing.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import type { Deployment } from '#test/bench/workload/deployment.ts'
import { commandLine } from '#test/support/drover-process.ts'
import type { Measured } from './costs.ts'

/** The most by which a forecast may differ from the measured growth, as a share of that. */
const ERROR_MAX = 0.25

/** @param measured the row of the node's newest blocks */
export async function checkForecast(deployment: Deployment, measured: BenchRow): Promise<Measured> {
  const { blocks, stateHistory, state, feed } = (await readSizing(deployment)).bytesPerBlock
  const kbOf = (...parts: readonly (number | null)[]): number =>
    parts.reduce((sum: number, bytes) => sum + (bytes ?? Number.NaN), 0) / 1e3
  // The run is too short for its history to be sealed.
  const forecast = {
    replicaDiskKb: kbOf(blocks, stateHistory && stateHistory / SEALED_SHARE, state),
    feedDiskKb: kbOf(feed),
  }

  const violations = Object.entries(forecast).flatMap(([field, kb]) => {
    const actual = Number(measured[field])
    if (Math.abs(kb - actual) <= ERROR_MAX * actual) return []
    return `${measured.server}: ${field} is ${actual.toFixed(1)}, but drover doctor forecasts ${kb.toFixed(1)}`
  })
  return {
    rows: [{ what: 'forecast for usual', server: measured.server, ...forecast, blocksKb: kbOf(blocks) }],
    violations,
  }
}

async function readSizing(deployment: Deployment): Promise<Sizing> {
  const node = ['--client', deployment.client, '--chain', deployment.writeConfigWithoutRules()]
  const args = commandLine(['doctor', ...node, '--datadir', deployment.dirOf({ id: 'doctor' }), '--json'])

  // Ignore the exit code, which also reflects the machine's free disk space.
  const output = await new Promise<string>((resolve) => {
    execFile(process.execPath, args, (_, stdout, stderr) => resolve(stdout || stderr))
  })
  return JSON.parse(output).sizing ?? assert.fail(`drover doctor has made no forecast:\n${output}`)
}
