import assert from 'node:assert/strict'
import test from 'node:test'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { type MemberReport, parseMemberReport } from '#cluster/status/reports/member-report.ts'
import { renderStores } from './stores-view.ts'

function reportOf(name: string, role: string, diskBytes?: number, diskBytesPerDay?: number): MemberReport {
  const counters = { cpuSeconds: 1, memoryBytes: 1, diskBytes }
  const lists = { conditions: [], peers: [], members: [] }
  return parseMemberReport(
    JSON.stringify({ name, role, address: `${name}:1`, counters, diskBytesPerDay, ...lists }),
  )
}

const reports = [
  reportOf('r2', 'replica', 2e9),
  reportOf('r1', 'replica', 175e9, 21e9),
  reportOf('r3', 'replica'),
  reportOf('g1', 'gateway', 5e6, 0),
  reportOf('feed', 'feed', 30e9, -4e9),
  reportOf('m1', 'master', 480e9, 0),
]
const { status } = statusFromReports({ reports, unheard: [] }, 0)

test('renderStores shows the size and growth of masters, the feed and replicas from one collection', () => {
  assert.equal(
    renderStores(status, 10).join('\n'),
    `
Stores
  member  size      growth a day
  m1      480.0 GB  0 B
  feed    30.0 GB   -4.0 GB
  r1      175.0 GB  21.0 GB
  r2      2.0 GB    –`,
  )
})

test('renderStores keeps the largest of too many stores', () => {
  assert.match(renderStores(status, 2).join('\n'), /\n  m1 .*\n  r1 .*\n  and 2 smaller; /)
})
