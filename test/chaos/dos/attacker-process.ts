/**
 * Child process of the `dos` table. It runs one attack at a time at the lowest priority, because a
 * real attacker does not share a CPU with its victim.
 */
import { setPriority } from 'node:os'
import { ATTACKS, Attacker } from './attacks.ts'

let attacker: Attacker | undefined
setPriority(19)
process.on('disconnect', () => process.exit())
process.on('message', (name: string) => {
  attacker?.stop()
  process.send?.(attacker?.counts ?? {})
  attacker = new Attacker(Number(process.argv[2]))
  void ATTACKS[name]?.run(attacker)
})
