"""RDKit: by default a pickle leaves out all properties, such as a molecule's name, and rounds its coordinates. No check sees either."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Kind

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Molecule(Kind):
    types = ("rdkit.Chem.rdchem.Mol", "rdkit.Chem.rdChemReactions.ChemicalReaction")

    def reduce(self, pickler: StatePickler, molecule: Any) -> Any:
        from rdkit import Chem

        usual, options = Chem.GetDefaultPickleProperties(), Chem.PropertyPickleOptions
        Chem.SetDefaultPickleProperties(options.AllProps | getattr(options, "CoordsAsDouble", 0))
        try:
            return pickler.whole(molecule)
        finally:
            Chem.SetDefaultPickleProperties(usual)
