/**
 * Helpers for maintenance windows of real nodes: stalls a node under a lease, and compares the
 * stalls with the leases on the feed.
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createRandom } from '#base/io/node/random/random.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { formatLeaseId } from '#cluster/feed/records/records.ts'
import type { LeaseEffect } from '#cluster/feed/fork-choice/leases.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { scaled } from '#test/support/wait.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { KafkaRig } from './rig.ts'

const READ_BYTES = 4e6

export interface WindowResult {
  readonly code: number | null
  readonly output: string
}

/**
 * Pauses the node of master `index` (zero-based) with SIGSTOP for a while, under a lease. The
 * start and end are written to a file in the rig's directory.
 */
export function stallUnderLease(
  rig: KafkaRig,
  index: number,
  options: { readonly stallMs: number; readonly waitMs: number },
): Promise<WindowResult> {
  const pid = rig.network.clients[index]?.node.pid
  const name = `c${index + 1}`
  const log = stallFile(rig)
  const work = [
    `echo "+${name}" >> "${log}"`,
    `kill -STOP ${pid}`,
    `sleep ${options.stallMs / 1_000}`,
    `kill -CONT ${pid}`,
    `echo "-${name}" >> "${log}"`,
  ]
  return DroverProcess.run(
    ...['maintain', '--master', rig.cluster.operators[index] as string, '--reason', `stall of ${name}`],
    ...['--wait', `${scaled(options.waitMs)}ms`, '--', '/bin/sh', '-c', work.join('; ')],
  )
}

/** Returns the starts and ends of the stalls in order: `+c1`, `-c1`, …. */
export function stallsOf(rig: KafkaRig): string[] {
  const file = stallFile(rig)
  return existsSync(file) ? readFileSync(file, 'utf8').split('\n').filter(Boolean) : []
}

/** Returns the stalls that started before the previous one ended. */
export function overlapsIn(stalls: readonly string[]): string[] {
  return stalls.flatMap((line, i) =>
    i % 2 === (line.startsWith('+') ? 0 : 1) && (i % 2 === 0 || line.slice(1) === stalls[i - 1]?.slice(1))
      ? []
      : [`${line} after ${stalls.slice(0, i).join(' ')}`],
  )
}

export interface LeaseHistory {
  readonly granted: number
  readonly ended: number
  /** The reason for each rejection. */
  readonly rejections: readonly string[]
  /** Maximum number of leases open at the same time. */
  readonly openMax: number
  readonly openNow: number
  /** Requests and their outcomes, with their feed positions. */
  readonly timeline: readonly string[]
}

/** Replays the leases from the feed, as every master does. */
export async function leasesOn(log: RecordLog): Promise<LeaseHistory> {
  const effects: LeaseEffect[] = []
  const timeline: string[] = []
  const reader = new ReadBack('judge', createRandom(), {
    onAlarm: () => {},
    onLease: (effect) => effects.push(effect),
  })
  const { first, next } = await log.bounds()
  let openMax = 0
  for (let at = first; at < next;) {
    const records = await log.read(at, { maxBytes: READ_BYTES })
    at += records.length
    for (const record of records) {
      const before = effects.length
      reader.apply(record)
      const { producer, epoch, body } = decodeRecord(record.bytes)
      const prefix = `${record.position} ${producer}/${epoch} ${body.kind}`
      if (body.kind === 'maintenanceLease' || body.kind === 'maintenanceRelease')
        timeline.push(`${prefix} ${formatLeaseId(body.lease)}`)
      for (const effect of effects.slice(before)) {
        const { id } = 'lease' in effect ? effect.lease : effect
        timeline.push(
          `${prefix}: ${effect.kind} ${formatLeaseId(id)}${effect.kind === 'ended' ? ` by ${effect.by}` : ''}`,
        )
      }
      openMax = Math.max(openMax, reader.leases.open().length)
    }
  }
  const count = (kind: LeaseEffect['kind']): number => effects.filter((one) => one.kind === kind).length
  return {
    granted: count('granted'),
    ended: count('ended'),
    rejections: effects.flatMap((one) => (one.kind === 'rejected' ? [one.reason] : [])),
    openMax,
    openNow: reader.leases.open().length,
    timeline,
  }
}

function stallFile({ dir }: KafkaRig): string {
  return join(dir, 'stalls')
}
