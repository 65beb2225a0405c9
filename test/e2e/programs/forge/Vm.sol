// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// The cheatcodes of forge that these contracts use.
interface Vm {
  function envAddress(string calldata name) external view returns (address);
  function prank(address sender) external;
  function rollFork(uint256 number) external;
  function startBroadcast() external;
}

Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));
