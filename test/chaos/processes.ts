/** Inspects the processes of a cluster on this machine. */
import { readFileSync } from 'node:fs'
import type { Cluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'

export function processesOf({ feed, masters, replicas, gateway }: Cluster): DroverProcess[] {
  return [feed, ...masters, ...replicas.map(({ process }) => process), gateway.process]
}

/** Returns violations if a process has exited, or has logged that a request or a thread failed. */
export function failuresOf({ args: [name], isRunning, log }: DroverProcess): readonly string[] {
  if (!isRunning) return [`the ${name} exited:\n${log.slice(-1_000)}`]
  const lines =
    log.match(/(?:(?:a request|a call|thread).{0,20} (?:failed|exited)|terminating compute worker).*/g) ?? []
  return [...new Set(lines)].map((line) => `the ${name} logged: ${line.slice(0, 400)}`)
}

/** Returns the anonymous memory of a process, in bytes. */
export function anonymousBytes(pid: number | undefined): number {
  const lines = readFileSync(`/proc/${pid}/status`, 'utf8')
  const kilobytes = (name: string): number => Number(new RegExp(`${name}:\\s+(\\d+)`).exec(lines)?.[1] ?? 0)
  return (kilobytes('RssAnon') + kilobytes('RssShmem')) * 1_024
}
