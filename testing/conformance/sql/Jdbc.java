import java.sql.*;

/** What programs and database tools do with PostgreSQL's JDBC driver. test_postgres.py checks what it prints. */
public class Jdbc {
    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0], "analyst", "")) {
            connection.createStatement().execute("CREATE TABLE t (id BIGINT PRIMARY KEY, name TEXT, price DECIMAL(8, 2), at TIMESTAMP)");
            PreparedStatement insert = connection.prepareStatement("INSERT INTO t VALUES (?, ?, ?, ?)");
            for (int id = 0; id < 7; id++) {
                insert.setInt(1, id);
                insert.setString(2, id == 0 ? null : "n" + id);
                insert.setBigDecimal(3, new java.math.BigDecimal("2.50"));
                insert.setTimestamp(4, Timestamp.valueOf("2026-01-02 03:04:05"));
                insert.addBatch();
            }
            System.out.println(java.util.Arrays.stream(insert.executeBatch()).sum());
            // After five runs the driver changes to a named statement with binary results.
            PreparedStatement select = connection.prepareStatement("SELECT * FROM t WHERE id = ?");
            select.setLong(1, 6);
            for (int run = 0; run < 6; run++) select.executeQuery().close();
            print(select.executeQuery(), "id", "name", "price", "at");

            connection.setAutoCommit(false);
            Statement paged = connection.createStatement();
            paged.setFetchSize(3);
            print(paged.executeQuery("SELECT id FROM t ORDER BY id"), "id");
            connection.commit();

            DatabaseMetaData catalog = connection.getMetaData();
            print(catalog.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME");
            print(catalog.getColumns(null, "public", "t", "%"), "COLUMN_NAME", "TYPE_NAME");
            System.out.println(connection.getSchema() + " " + connection.isValid(30) + " " + connection.getTransactionIsolation());
        }
    }

    static void print(ResultSet rows, String... columns) throws SQLException {
        var line = new java.util.StringJoiner(" ");
        while (rows.next()) for (String column : columns) line.add(rows.getString(column));
        System.out.println(line);
    }
}
