// Deploys a token, mints some and transfers a part.
import { buildModule } from '@nomicfoundation/hardhat-ignition/modules'

// oxlint-disable-next-line import/no-default-export -- Hardhat requires it
export default buildModule('Token', (m) => {
  const token = m.contract('Token', { contractName: 'Token', sourceName: '', linkReferences: {}, ...JSON.parse(process.env.TOKEN) })
  const minted = m.call(token, 'mint', [m.getAccount(0), 100n])
  m.call(token, 'transfer', [process.env.HOLDER, 7n], { after: [minted] })
  return { token }
})
