/** The five chaos scenarios, and their division into the nights of a week. */
import { NIGHTS } from '#tools/nightly/stages.ts'
import type { FaultTable } from './chaos.ts'
import { corruption } from './corruption.chaos.ts'
import { deploy } from './deploy.chaos.ts'
import { faults } from './faults.chaos.ts'
import { overload } from './overload.chaos.ts'
import { upgrade } from './upgrade.chaos.ts'

export const SCENARIOS = { faults, overload, corruption, deploy, upgrade }

/** A longer table is split. Smaller parts would spend most of a night on starting clusters. */
const PART_MINUTES = 8

/** Returns the parts of all tables that run on a day. Each part goes to the night that has the least to do so far. */
export function tablesOfDay(day: number): FaultTable[] {
  const parts = Object.values(SCENARIOS).flat().flatMap(partsOf)
  const nights = Array.from({ length: NIGHTS }, (): FaultTable[] => [])
  const minutesOf = (night: readonly FaultTable[]) => night.reduce((sum, { minutes }) => sum + minutes, 0)
  for (const part of parts.sort((a, b) => b.minutes - a.minutes))
    nights.reduce((least, night) => (minutesOf(night) < minutesOf(least) ? night : least)).push(part)
  return nights[day % NIGHTS] ?? []
}

function partsOf(table: FaultTable): FaultTable[] {
  const length = Math.min(table.faults.length, Math.ceil(table.minutes / PART_MINUTES))
  return Array.from({ length }, (_, part) => ({
    ...table,
    faults: table.faults.filter((_, i) => i % length === part),
    minutes: table.minutes / length,
  }))
}
