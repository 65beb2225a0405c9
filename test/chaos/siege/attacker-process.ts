/** Runs one attack at a time, at the lowest priority: a real attacker does not take the processor of its victim. */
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
