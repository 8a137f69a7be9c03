"""RDKit: by default a pickle leaves out all properties, such as a molecule's name, and rounds its coordinates. No check sees either."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.stored import stored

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


class FingerprintGenerator(Recent):
    """Its JSON lacks some options, and may lack more. So a trial copy must give the same fingerprint."""

    types, exact = ("rdkit.Chem.rdFingerprintGenerator.FingerprintGenerator64",), True

    def stays(self, generator: Any) -> str | None:
        can_travel = hasattr(generator, "ToJSON") and _sample(generator_of(*_parts(generator))) == _sample(generator)
        return None if can_travel else "RDKit does not describe all of its options"

    def reduce(self, pickler: StatePickler, generator: Any) -> Any:
        return generator_of, _parts(generator), vars(generator) or None

    def digest(self, generator: Any) -> Found:
        return f"fingerprint generator {generator.GetInfoString()} {_sample(generator)}", []


def _parts(generator: Any) -> tuple[str, dict[str, Any]]:
    options = generator.GetOptions()
    names = [name for name in dir(options) if getattr(getattr(type(options), name, None), "fset", None)]
    return generator.ToJSON(), {name: getattr(options, name) for name in names}


def _sample(generator: Any) -> list[tuple[int, int]]:
    """This molecule has rings, charges, an isotope, and both kinds of stereochemistry."""
    from rdkit import Chem

    molecule = Chem.MolFromSmiles("C[C@H]([NH3+])C(=O)Oc1ccc(/C=C/[13CH2]Cl)nc1S(=O)(=O)[O-]")
    return sorted(generator.GetCountFingerprint(molecule).GetNonzeroElements().items())


@stored("rdkit.generator_of")
def generator_of(text: str, options: dict[str, Any]) -> Any:
    from rdkit.Chem import rdFingerprintGenerator

    made = rdFingerprintGenerator.FingerprintGeneratorFromJSON(text)
    for name, value in options.items():
        setattr(made.GetOptions(), name, value)
    return made
