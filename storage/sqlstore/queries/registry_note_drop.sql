-- Deletes a note.
DELETE FROM registry_notes AS n WHERE n.name = $1::TEXT
