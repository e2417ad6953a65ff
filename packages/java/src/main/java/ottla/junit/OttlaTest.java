package ottla.junit;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Gives a test a real Kafka broker, through a parameter of the type {@link Ottla}.
 *
 * <p>On a method, it replaces {@code @Test}. On a class, it applies to all its tests. Each test
 * gets a broker of its own, unless the constructor or a {@code @BeforeAll} method takes one: the
 * tests then share it. Options on a method add to those of its class, and give the test a broker of
 * its own.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(OttlaExtension.class)
@Test
public @interface OttlaTest {
    /** Runs a cluster of this many brokers. The default is the number of the class, or else 1. */
    int brokers() default 0;

    /** Turns on the methods for faults. */
    boolean faults() default false;

    /** Broker settings, such as {@code "num.partitions=3"}. */
    String[] settings() default {};

    /** Further flags of {@code ottla serve}, such as {@code "--mqtt"}. */
    String[] args() default {};
}
