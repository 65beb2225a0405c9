/** Measures what a process uses, with the kernel's counters in /proc. */
import { readFileSync } from 'node:fs'
import { usageOfTree } from '#test/bench/process-tree.ts'
import { childrenOf } from '#test/support/drover-process.ts'

const SAMPLE_INTERVAL_MS = 100

export interface Usage {
  readonly seconds: number
  readonly cpuSeconds: number
  /** Bytes that came from the disk and not from the page cache. */
  readonly readBytes: number
  /** Bytes that go to the disk. A page counts again if it is changed after the kernel has written it. */
  readonly writtenBytes: number
  /** The peak of anonymous memory in any one process, which leaves out the pages of mapped files. */
  readonly anonymousBytes: number
}

/**
 * Measures a process and its children while `work` runs. A child's disk I/O counts once it has exited.
 *
 * @param since `start` if the process has just been started, and its counters should be taken from zero
 */
export async function measure(
  pid: number,
  work: () => Promise<unknown>,
  since: 'start' | 'now' = 'now',
): Promise<Usage> {
  const startedMs = performance.now()
  const before = since === 'now' ? countersOf(pid) : { cpuSeconds: 0, readBytes: 0, writtenBytes: 0 }
  let anonymousBytes = 0
  const sample = (): void => {
    for (const one of [{ pid }, ...childrenOf(pid)])
      anonymousBytes = Math.max(anonymousBytes, 1_024 * fieldOf(one.pid, 'status', 'RssAnon'))
  }
  const sampler = setInterval(() => {
    try {
      sample()
    } catch {
      // The process has exited, which `work` reports with its log.
    }
  }, SAMPLE_INTERVAL_MS)
  await work().finally(() => clearInterval(sampler))
  sample()
  const after = countersOf(pid)
  return {
    seconds: (performance.now() - startedMs) / 1_000,
    cpuSeconds: after.cpuSeconds - before.cpuSeconds,
    readBytes: after.readBytes - before.readBytes,
    writtenBytes: after.writtenBytes - before.writtenBytes,
    anonymousBytes,
  }
}

function countersOf(pid: number) {
  return {
    cpuSeconds: usageOfTree(pid).cpuSeconds,
    readBytes: fieldOf(pid, 'io', 'read_bytes'),
    writtenBytes: fieldOf(pid, 'io', 'write_bytes'),
  }
}

function fieldOf(pid: number, file: string, name: string): number {
  const found = new RegExp(`^${name}:\\s*(\\d+)`, 'm').exec(readFileSync(`/proc/${pid}/${file}`, 'utf8'))
  if (found === null) throw new Error(`/proc/${pid}/${file} has no ${name}`)
  return Number(found[1])
}
